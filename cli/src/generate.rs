//! `afdg generate`: writes declarations for calling the agents of `.proto` files from Python or TypeScript.

use crate::{
    failure::{Usage, usage},
    output::Output,
};
use afdg_runtime::process;
use afdg_worker_api::{
    ProtoFile, Protos,
    declare::{Language, declare},
    generate,
};
use clap::{ArgGroup, Args};
use std::{
    fs, io,
    path::{self, Path, PathBuf},
};

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("language").required(true))]
#[command(after_help = "\
The declarations serve clients, tests and handlers, whatever language the called
agents have. Handlers also need the .proto files in their own folder 'proto'.

Examples:
  afdg generate --python proto/bank/v1/bank.proto --out bank.py
  afdg generate --typescript --proto api bank/v1/bank.proto --out bank.ts")]
pub struct GenerateArgs {
    /// Files with agent types or events
    #[arg(value_name = "PROTO_FILE", required = true)]
    files: Vec<PathBuf>,
    /// Write dataclasses and agent classes
    #[arg(long, group = "language")]
    python: bool,
    /// Write zod schemas and agent types
    #[arg(long, group = "language")]
    typescript: bool,
    /// Folder to which imports are relative [default: the folder 'proto' above the first file, or else that file's]
    #[arg(long, value_name = "DIR")]
    proto: Option<PathBuf>,
    /// File for the declarations [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub fn run(args: GenerateArgs, output: &mut Output) -> anyhow::Result<u8> {
    let language = if args.python { Language::Python } else { Language::TypeScript };
    let folder = match (args.proto, args.files.first()) {
        (None, Some(first)) => default_folder(&path::absolute(first)?),
        (folder, _) => folder.unwrap_or_default(),
    };
    let names =
        args.files.iter().map(|file| import_name(file, &folder)).collect::<anyhow::Result<Vec<_>>>()?;
    let text = Protos::load_files(&folder, &names).and_then(|protos| declare(&protos, &names, language));
    let text = text.map_err(|error| Usage(error.to_string()))?;
    let Some(out) = args.out else {
        output.data(&text)?;
        return Ok(process::EXIT_OK);
    };
    let (Some(parent), Some(name)) = (out.parent(), out.file_name().filter(|_| !out.is_dir())) else {
        return usage(format!("{} is a folder; name a file with --out", out.display()));
    };
    if fs::read(&out).is_ok_and(|old| !is_replaceable(&String::from_utf8_lossy(&old), language)) {
        return usage(format!(
            "{} exists, and is no file of such declarations; name another file with --out, or delete it",
            out.display()
        ));
    }
    generate::write(parent, &[ProtoFile { name: name.to_string_lossy().into_owned(), text }])?;
    output.line(format_args!("Wrote {}", out.display()))?;
    Ok(process::EXIT_OK)
}

fn default_folder(file: &Path) -> PathBuf {
    let named_proto = file.ancestors().skip(1).find(|folder| folder.ends_with("proto"));
    named_proto.or(file.parent()).unwrap_or(file).to_owned()
}

/// Returns the name by which files import `file`. The path is relative to the current folder or to `folder`.
fn import_name(file: &Path, folder: &Path) -> anyhow::Result<String> {
    let shown = file.display();
    let Some(found) = [file.to_owned(), folder.join(file)].into_iter().find(|path| path.is_file()) else {
        return usage(format!("{shown} is no file; name a .proto file"));
    };
    if found.extension().is_none_or(|extension| extension != "proto") {
        return usage(format!(
            "{shown} is no .proto file; `afdg proto` writes one for Python or TypeScript code"
        ));
    }
    // Links within the folder keep their names, so canonical paths are the second choice.
    let resolvers: [fn(&Path) -> io::Result<PathBuf>; 2] = [|path| path::absolute(path), Path::canonicalize];
    let relative = resolvers.into_iter().find_map(|resolve| {
        let name = resolve(&found).ok()?.strip_prefix(resolve(folder).ok()?).ok()?.to_str()?.to_owned();
        Some(name).filter(|name| !name.split('/').any(|part| part == ".."))
    });
    let outside =
        || format!("{shown} is not in {}; name the folder of all files with --proto", folder.display());
    Ok(relative.ok_or_else(|| Usage(outside()))?)
}

fn is_replaceable(text: &str, language: Language) -> bool {
    let text = text.trim_start_matches('\u{feff}');
    text.trim().is_empty() || text.starts_with(&language.mark())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generate(file: PathBuf, proto: Option<PathBuf>, out: &Path) -> anyhow::Result<u8> {
        let out = Some(out.to_owned());
        let args = GenerateArgs { files: vec![file], python: true, typescript: false, proto, out };
        run(args, &mut Output::to(Box::new(io::sink())))
    }

    #[test]
    fn imports_are_found_and_only_declarations_are_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let (folder, out) = (root.path().join("proto"), root.path().join("shop.py"));
        let files = [
            ("a/a.proto", "syntax = \"proto3\"; package a; import \"b.proto\"; message A { b.B b = 1; }"),
            ("b.proto", "syntax = \"proto3\"; package b; message B {}"),
            ("unrelated.proto", "broken"),
        ];
        let files = files.map(|(name, text)| ProtoFile { name: name.into(), text: text.into() });
        generate::write(&folder, &files).unwrap();

        generate(folder.join("a/a.proto"), None, &out).unwrap();
        generate("a/a.proto".into(), Some(folder.clone()), &out).unwrap();
        assert!(fs::read_to_string(&out).unwrap().contains("b: B | None"));
        let outside = generate(folder.join("b.proto"), Some(folder.join("a")), &out).unwrap_err();
        assert!(outside.to_string().contains("is not in"), "{outside}");

        fs::write(&out, "print()").unwrap();
        assert!(generate(folder.join("b.proto"), None, &out).unwrap_err().is::<Usage>());
        assert_eq!(fs::read_to_string(&out).unwrap(), "print()");
    }
}
