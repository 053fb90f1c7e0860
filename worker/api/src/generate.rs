//! Writes the `.proto` files of hosted agent types.
//!
//! The files on disk are the only record of field numbers, so generating is a merge:
//!
//! 1. [`folder`] reads the generated files, and the names that hand-written ones define.
//! 2. [`draft`] turns the hellos into services, and into messages without numbers.
//! 3. [`numbers`] gives each message the numbers of those that it replaces.
//! 4. [`layout`] adds what the hellos lack, and assigns everything to files, which [`render`] prints.

mod draft;
mod fields;
mod folder;
mod identities;
mod layout;
mod model;
mod names;
mod numbers;
mod render;
#[cfg(test)]
mod tests;

use crate::{ApiError, GENERATED_MARK, Hello, ProtoFile, Protos, bind::validate};
use afdg_agent_build::reading::{OPTIONS_PROTO, OPTIONS_PROTO_NAME};
use folder::Folder;
use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

/// Returns the generated files whose text differs from that on disk. Writes nothing.
///
/// The copy of `afdg/options.proto` comes only with other changes. It is no part of the API, so an outdated one must not
/// stop an upgraded server.
pub fn generate(hellos: &[&Hello], folder: &Path) -> Result<Vec<ProtoFile>, ApiError> {
    hellos.iter().try_for_each(|hello| validate(hello))?;
    let on_disk = ProtoFile::read_all(folder)?;
    let old = Folder::read(folder, &on_disk)?;
    let draft = draft::draft(hellos, &old)?;
    let has_moved = |name| old.hand_written.services.contains(name);
    if draft.services.is_empty() && !old.services.keys().any(has_moved) {
        return Ok(Vec::new());
    }
    let mut files = layout::files(draft, &old)?;
    files.retain(|file| !on_disk.contains(file));
    if !files.is_empty() {
        Protos::load_with(folder, &files)?;
        files.extend(options_copy(&on_disk));
    }
    Ok(files)
}

/// Returns `true` if generated files only declare the field for marks, which an earlier release has not done. The grid
/// reads that field anyway, so such a change is optional.
pub fn only_declare_marks(files: &[ProtoFile], folder: &Path) -> Result<bool, ApiError> {
    let on_disk = ProtoFile::read_all(folder)?;
    let plain = |file: &ProtoFile| (file.name.clone(), file.text.replace(model::MARKS, ""));
    let has_counterpart = |file| on_disk.iter().any(|old| plain(old) == plain(file));
    Ok(files.iter().filter(|file| file.name != OPTIONS_PROTO_NAME).all(has_counterpart))
}

/// Returns the copy of `afdg/options.proto` for other protobuf tools, if the folder has generated files and its copy is
/// missing or outdated.
pub fn outdated_options(folder: &Path) -> Result<Option<ProtoFile>, ApiError> {
    let on_disk = ProtoFile::read_all(folder)?;
    Ok(options_copy(&on_disk).filter(|_| on_disk.iter().any(ProtoFile::is_generated)))
}

fn options_copy(on_disk: &[ProtoFile]) -> Option<ProtoFile> {
    let header = format!("{GENERATED_MARK}. Commit this file: protoc, grpcurl and buf need it.");
    let copy =
        ProtoFile { name: OPTIONS_PROTO_NAME.to_owned(), text: format!("{header}\n\n{OPTIONS_PROTO}") };
    let old = on_disk.iter().find(|file| file.name == copy.name);
    old.is_none_or(|old| old.is_generated() && *old != copy).then_some(copy)
}

/// Replaces each file atomically. All texts are on disk before the first file is replaced.
pub fn write(folder: &Path, files: &[ProtoFile]) -> Result<(), ApiError> {
    let paths: Vec<_> = files.iter().map(|file| folder.join(&file.name)).collect();
    let failed = |path: &Path, error: io::Error| {
        ApiError::new(format!("{} can't be written: {error}; make its folder writable", path.display()))
    };
    let stage_one =
        |(path, file): (&PathBuf, &ProtoFile)| stage(path, file).map_err(|error| failed(path, error));
    let replace = |path: &PathBuf| fs::rename(staged(path), path).map_err(|error| failed(path, error));
    let written =
        paths.iter().zip(files).try_for_each(stage_one).and_then(|()| paths.iter().try_for_each(replace));
    if written.is_err() {
        for path in &paths {
            let _ = fs::remove_file(staged(path));
        }
    }
    written
}

fn stage(path: &Path, file: &ProtoFile) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    let mut out = fs::File::create(staged(path))?;
    out.write_all(file.text.as_bytes())?;
    out.sync_all()
}

/// Returns the path of a file's next text. Readers of the folder skip it, because it does not end with `.proto`.
fn staged(path: &Path) -> PathBuf {
    path.with_extension(format!("{}.tmp", std::process::id()))
}
