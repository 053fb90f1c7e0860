//! The folder with `afdg.toml`, and the check of its code on this machine.

use crate::{failure::usage, proto};
use afdg_releases::{Language, Settings};
use afdg_runtime::read_text;
use afdg_worker::WorkerOptions;
use futures::future::try_join_all;
use std::{
    collections::BTreeSet,
    fs::File,
    io::ErrorKind,
    path::{Path, PathBuf},
};

const SETTINGS_FILE: &str = "afdg.toml";

pub(super) struct Project {
    pub folder: PathBuf,
    pub settings: Settings,
    pub language: Language,
}

impl Project {
    pub fn read(folder: &Path) -> anyhow::Result<Self> {
        let file = folder.join(SETTINGS_FILE);
        let text = match File::open(&file).and_then(read_text) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return usage(format!(
                    "there is no {}; it needs the app's name and its files with agents, such as:\n  app = \"shop\"\n  files = [\"cart.py\"]",
                    file.display()
                ));
            }
            text => text.map_err(|error| error.to_string()),
        };
        let settings = text.and_then(|text| {
            // The library's own text would quote the line, and `env` may have a value that should be a secret.
            toml::from_str::<Settings>(&text).map_err(|error| {
                match error.span().filter(|span| span.end > 0) {
                    Some(span) => {
                        format!("line {}: {}", text[..span.start].matches('\n').count() + 1, error.message())
                    }
                    None => error.message().to_owned(),
                }
            })
        });
        match settings
            .and_then(|settings| settings.check().and_then(|()| Ok((settings.language()?, settings))))
        {
            Ok((language, settings)) => Ok(Self { folder: folder.to_owned(), settings, language }),
            Err(why) => usage(format!("{}: {why}", file.display())),
        }
    }

    /// Returns the folder of the `.proto` files, relative to the project.
    pub fn proto(&self) -> PathBuf {
        let default = || WorkerOptions::new(self.settings.files.iter().map(PathBuf::from).collect()).proto;
        self.settings.proto.as_ref().map_or_else(default, PathBuf::from)
    }

    /// Loads the files, checks them as `afdg proto --check` does, and returns their agent types.
    pub async fn check(&self) -> anyhow::Result<BTreeSet<String>> {
        let Settings { files, env, secrets, memory_mib, .. } = &self.settings;
        let hellos = try_join_all(files.iter().map(async |file| {
            let file = self.folder.join(file);
            proto::with_agents(&file, afdg_worker::rehearse(&file, (env, secrets), *memory_mib).await)
        }));
        let hellos = hellos.await?;
        let types = hellos
            .iter()
            .flat_map(|hello| &hello.types)
            .filter(|shape| shape.hosted)
            .map(|shape| shape.name.clone());
        let (types, folder) = (types.collect(), self.folder.join(self.proto()));
        if let Some(outdated) = proto::outdated(hellos, &folder)?.first() {
            let flag =
                self.settings.proto.as_ref().map(|proto| format!(" --proto {proto}")).unwrap_or_default();
            let (outdated, files) = (folder.join(&outdated.name), files.join(" "));
            return usage(format!(
                "{} does not fit the code; run 'afdg proto {files}{flag}', and commit it",
                outdated.display()
            ));
        }
        Ok(types)
    }
}
