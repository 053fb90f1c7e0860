//! `afdg app key`, and the file of a signing key.

use super::app_name;
use crate::{
    failure::{Usage, tell_prose},
    output::Output,
};
use afdg_releases::SigningKey;
use afdg_runtime::{process, read_text};
use anyhow::Context;
use clap::Args;
use std::{
    fs::File,
    io::Write,
    path::{Path, PathBuf},
};

#[derive(Args, Debug)]
#[command(after_help = "Writes the private key, and prints the line for the region nodes' setting
'deploy_keys'. If the file exists, only prints its line. Whoever has the file
can run code on the nodes.

Example:
  afdg app key shop --out shop.key >> deploy_keys")]
pub struct KeyArgs {
    /// Name of the app, as in its afdg.toml
    #[arg(value_name = "APP", value_parser = app_name)]
    app: String,
    /// File for the private key
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

pub fn create(KeyArgs { app, out }: &KeyArgs, output: &mut Output) -> anyhow::Result<u8> {
    if out.exists() {
        tell_prose(format_args!("{} exists, and is unchanged.", out.display()));
    } else {
        let key = SigningKey::generate().map_err(anyhow::Error::msg)?;
        write_new(out, &key.to_pem()).with_context(|| format!("can't write {}", out.display()))?;
        tell_prose(format_args!("Wrote {}. Keep it secret, and out of version control.", out.display()));
    }
    let line = read(out)?.line_for(app);
    if output.is_terminal() {
        tell_prose("Add this line to the region nodes' 'deploy_keys':");
    }
    output.line(line)?;
    Ok(process::EXIT_OK)
}

pub(super) fn read(file: &Path) -> Result<SigningKey, Usage> {
    let text = File::open(file).and_then(read_text).map_err(|error| error.to_string());
    // Someone may have passed the key itself.
    let name = Some(file.display().to_string()).filter(|name| !name.contains("PRIVATE KEY"));
    let name = name.ok_or_else(|| Usage("--key takes the name of a file, not the key itself".to_owned()))?;
    text.and_then(|text| SigningKey::from_pem(&text))
        .map_err(|why| Usage(format!("can't use the key {name}: {why}")))
}

/// The file appears whole or not at all, and only its owner can read it.
fn write_new(file: &Path, text: &str) -> std::io::Result<()> {
    let mut new =
        tempfile::NamedTempFile::new_in(std::path::absolute(file)?.parent().unwrap_or(Path::new("/")))?;
    new.write_all(text.as_bytes()).and_then(|()| new.as_file().sync_all())?;
    Ok(new.persist_noclobber(file).map(drop)?)
}
