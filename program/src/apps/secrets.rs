//! Reads an app's secrets from the files `APP.NAME` in the node's folder for them.

use afdg_releases::Settings;
use afdg_runtime::read_text;
use std::{collections::BTreeMap, fs::File, io::ErrorKind, path::PathBuf};

/// Returns the app's `env` and its secrets. An error quotes no value.
pub(super) async fn variables(
    folder: Option<PathBuf>,
    settings: &Settings,
) -> Result<BTreeMap<String, String>, String> {
    let Settings { app, secrets, mut env, .. } = settings.clone();
    let read = move || {
        for name in secrets {
            let lacking = || {
                format!(
                    "the node lacks the secret {name}, which is the file {app}.{name} in its 'app_secrets'"
                )
            };
            let text = File::open(folder.as_ref().ok_or_else(lacking)?.join(format!("{app}.{name}")))
                .and_then(read_text);
            let text = text.map_err(|error| match error.kind() {
                ErrorKind::NotFound => lacking(),
                _ => format!("the secret {name} can't be read: {error}"),
            })?;
            env.insert(name, text.trim_end_matches('\n').to_owned());
        }
        Ok(env)
    };
    tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?
}
