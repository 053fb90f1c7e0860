//! Compiles the agents' interface, and lists the marks in the simulated code.

use std::{collections::BTreeSet, error::Error, fs, io, path::Path};

/// The folders whose code has marks.
const MARKED: [&str; 6] =
    ["src", "../../catalog", "../../crates", "../../extension", "../../region-node", "../../agent"];

fn main() -> Result<(), Box<dyn Error>> {
    let files =
        ["proto/travel/v1/travel.proto", "proto/drafts/v1/drafts.proto", "proto/stall/v1/stall.proto"];
    afdg_agent_build::compile(&files, &["proto"])?;
    let mut marks = BTreeSet::new();
    for folder in MARKED {
        println!("cargo::rerun-if-changed={folder}");
        collect_marks(Path::new(folder), &mut marks)?;
    }
    let list = Path::new(&std::env::var("OUT_DIR")?).join("marks.txt");
    Ok(fs::write(list, Vec::from_iter(marks).join("\n"))?)
}

fn collect_marks(path: &Path, marks: &mut BTreeSet<String>) -> io::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| collect_marks(&entry?.path(), marks));
    }
    if path.extension().is_some_and(|extension| extension == "rs") {
        let source = fs::read_to_string(path)?;
        let names = source.split("sometimes!(").skip(1).filter_map(|rest| rest.split('"').nth(1));
        marks.extend(names.map(str::to_owned));
    }
    Ok(())
}
