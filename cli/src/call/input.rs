//! The JSON of a request: from the argument, a file or standard input.

use crate::failure::usage;
use std::io::Read;

/// Returns the JSON of a request: from standard input for `-`, from a file for `@FILE`, otherwise `argument`.
pub fn read(argument: &str) -> anyhow::Result<String> {
    if argument == "-" {
        return bounded("standard input", &mut std::io::stdin().lock());
    }
    let Some(file) = argument.strip_prefix('@') else { return Ok(argument.to_owned()) };
    match std::fs::File::open(file) {
        Ok(mut opened) => bounded(file, &mut opened),
        Err(error) => usage(format!("can't open the request file {file}: {error}")),
    }
}

fn bounded(name: &str, from: &mut dyn Read) -> anyhow::Result<String> {
    afdg_runtime::read_text(from)
        .or_else(|error| usage(format!("can't read the request from {name}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn a_request_comes_from_the_argument_or_a_file() {
        assert_eq!(read("{\"a\":1}").unwrap(), "{\"a\":1}");
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"\xFF\xFE{\0}\0").unwrap();
        assert_eq!(read(&format!("@{}", file.path().display())).unwrap(), "{}");
        assert!(read("@/no/such/file").unwrap_err().to_string().contains("/no/such/file"));
    }

    #[test]
    fn what_is_too_long_or_no_text_is_refused() {
        assert!(bounded("x", &mut std::io::repeat(b' ')).is_err());
        assert!(bounded("x", &mut &b"\xff"[..]).is_err());
    }
}
