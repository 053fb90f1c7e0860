//! Reads a layer. It accepts only what `pack` writes: plain files with relative names.

use crate::{
    Archive,
    pack::{BLOCK_BYTES, folders_of, space_of},
};
use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read},
    os::unix::{ffi::OsStrExt, fs::OpenOptionsExt},
    path::{Component, Path, PathBuf},
};
use tar::EntryType;

const NAME_BYTES_MAX: u64 = 4_096;

/// Creates `folder` with the files of a layer, and syncs them. After an error, the caller deletes it.
pub fn unpack(compressed: impl Read, archive: &Archive, folder: &Path) -> Result<(), String> {
    let unpacked = || {
        fs::create_dir(folder)?;
        // The second pass is faster than a sync after each file, because the system has begun to write them meanwhile.
        let names = write_files(compressed, archive.unpacked_bytes, folder)?;
        names.iter().try_for_each(|name| File::open(folder.join(name))?.sync_all())?;
        File::open(folder)?.sync_all()
    };
    unpacked().map_err(|error: io::Error| format!("a layer can't be unpacked: {error}"))
}

/// Returns the names of the files and folders.
fn write_files(compressed: impl Read, bytes_max: u64, folder: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut tar = tar::Archive::new(zstd::Decoder::new(compressed)?);
    let (mut names, mut long_name, mut room) = (BTreeSet::new(), None, bytes_max);
    // Otherwise, the library would read extended headers of any size into memory.
    for entry in tar.entries()?.raw(true) {
        let mut entry = entry?;
        let (kind, size) = (entry.header().entry_type(), entry.size());
        if kind == EntryType::GNULongName && size <= NAME_BYTES_MAX && long_name.is_none() {
            let name = long_name.insert(Vec::new());
            entry.read_to_end(name)?;
            name.pop_if(|last| *last == 0);
            continue;
        }
        let name = long_name.take().unwrap_or_else(|| entry.header().path_bytes().into_owned());
        let name = Path::new(OsStr::from_bytes(&name));
        if name.as_os_str().is_empty() || !name.components().all(|part| matches!(part, Component::Normal(_)))
        {
            return Err(io::Error::other(format!("the name {name:?} leaves its folder")));
        } else if kind != EntryType::Regular {
            return Err(io::Error::other(format!("{name:?} is no plain file, but of the kind {kind:?}")));
        }
        let new: Vec<&Path> = folders_of(name).filter(|above| !names.contains(*above)).collect();
        let space = space_of(size).saturating_add(new.len() as u64 * BLOCK_BYTES);
        room =
            room.checked_sub(space).ok_or_else(|| io::Error::other("it is larger than its manifest says"))?;
        let mode = if entry.header().mode()? & 0o100 == 0 { 0o644 } else { 0o755 };
        let mut write = || {
            new.iter().rev().try_for_each(|above| fs::create_dir(folder.join(above)))?;
            io::copy(
                &mut entry,
                &mut File::options().write(true).create_new(true).mode(mode).open(folder.join(name))?,
            )
        };
        if write().map_err(|error| io::Error::other(format!("{name:?}: {error}")))? != size {
            return Err(io::Error::other(format!("it ends within {name:?}")));
        }
        names.extend(new.into_iter().chain([name]).map(Path::to_owned));
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pack;
    use std::{collections::BTreeMap, os::unix::fs::PermissionsExt, time::SystemTime};

    type Entry<'a> = (&'a str, EntryType, &'a [u8]);

    /// Returns a layer whose names and kinds nothing has checked.
    fn forged(entries: &[Entry<'_>]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, kind, content) in entries {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            header.set_link_name("..").unwrap();
            header.set_mode(0o644);
            header.set_size(content.len() as u64);
            header.set_cksum();
            builder.append(&header, *content).unwrap();
        }
        zstd::encode_all(&builder.into_inner().unwrap()[..], 1).unwrap()
    }

    #[test]
    fn equal_files_make_an_equal_layer_that_has_them_all() {
        let folder = tempfile::tempdir().unwrap();
        let long = format!("a/{}/é b.py", "x".repeat(200));
        let contents = [("empty", vec![]), (long.as_str(), vec![7; 5_000]), ("a/run", b"#!/bin/sh".to_vec())];
        let mut files = BTreeMap::new();
        for (number, (name, content)) in contents.iter().enumerate() {
            let path = files.entry(PathBuf::from(name)).or_insert(folder.path().join(number.to_string()));
            fs::write(path, content).unwrap();
        }
        fs::set_permissions(folder.path().join("2"), fs::Permissions::from_mode(0o4700)).unwrap();
        let (archive, bytes) = pack(&files).unwrap();
        File::open(folder.path().join("1")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(pack(&files).unwrap().0, archive);
        assert_eq!(archive.unpacked_bytes, 6 * BLOCK_BYTES);

        let target = folder.path().join("unpacked");
        unpack(&bytes[..], &archive, &target).unwrap();
        contents
            .iter()
            .for_each(|(name, content)| assert_eq!(fs::read(target.join(name)).unwrap(), *content));
        let mode_of = |name| fs::metadata(target.join(name)).unwrap().permissions().mode() & 0o7100;
        assert_eq!([mode_of("a/run"), mode_of("empty")], [0o100, 0]);
    }

    #[test]
    fn an_unsafe_layer_is_refused_and_writes_nothing_outside() {
        use EntryType::{Char, Directory, GNULongName, Link, Regular, Symlink, XHeader};
        let outer = tempfile::tempdir().unwrap();
        let (absolute, long) = (format!("{}/evil", outer.path().display()), [b'a'; 4_097]);
        let cases: [(&[Entry<'_>], &str); 14] = [
            (&[("../evil", Regular, b"x")], "leaves its folder"),
            (&[("a/../../evil", Regular, b"x")], "leaves its folder"),
            (&[(&absolute, Regular, b"x")], "leaves its folder"),
            (&[("long", GNULongName, b"../evil\0"), ("a", Regular, b"x")], "leaves its folder"),
            (&[("up", Symlink, b""), ("up/evil", Regular, b"x")], "no plain file"),
            (&[("up", Link, b"")], "no plain file"),
            (&[("a", Directory, b"")], "no plain file"),
            (&[("a", Char, b"")], "no plain file"),
            (&[("a", XHeader, b"16 path=../evil\n"), ("a", Regular, b"x")], "no plain file"),
            (&[("long", GNULongName, &long), ("a", Regular, b"x")], "no plain file"),
            (&[("a", Regular, b"x"), ("a", Regular, b"y")], "exists"),
            (&[("a", Regular, &[0; 12_289])], "larger than its manifest"),
            (&[("a/b/c/d", Regular, b"")], "larger than its manifest"),
            (
                &[("a", Regular, b""), ("b", Regular, b""), ("c", Regular, b""), ("d", Regular, b"")],
                "larger than",
            ),
        ];
        let (archive, cache) = (
            Archive { digest: [0; 32], bytes: 0, unpacked_bytes: 3 * BLOCK_BYTES },
            outer.path().join("cache"),
        );
        for (entries, expected) in cases {
            let error = unpack(&forged(entries)[..], &archive, &cache).unwrap_err();
            assert!(error.contains(expected), "{error}");
            fs::remove_dir_all(&cache).unwrap();
            assert_eq!(fs::read_dir(outer.path()).unwrap().count(), 0);
        }
        assert!(unpack(&b"no archive"[..], &archive, &cache).is_err());
    }
}
