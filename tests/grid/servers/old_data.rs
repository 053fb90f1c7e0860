//! A region node must not start if its data folder was restored from an old copy.

use crate::servers::add_everywhere;
use afdg_tests::{client::Client, grid};
use anyhow::{Result, ensure};
use std::{fs, path::Path};

const NODE: &str = "node-2";

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_an_old_copy_of_its_data_does_not_start() -> Result<()> {
    let (mut grid, folder) = grid(|_| {}).await?;
    let client = Client::connect(&grid.endpoint()).await?;
    add_everywhere(&client).await?;
    grid.stop_node(NODE).await?;
    let (data, old, newest) =
        (folder.path().join(NODE), folder.path().join("old"), folder.path().join("newest"));
    copy(&data, &old)?;
    grid.start_node(NODE).await?;
    for _ in 0..10 {
        add_everywhere(&client).await?;
    }
    grid.stop_node(NODE).await?;

    fs::rename(&data, &newest)?;
    copy(&old, &data)?;
    let error = grid.start_node(NODE).await.err().map(|error| error.to_string()).unwrap_or_default();
    ensure!(error.contains("the data folder is an old copy"), "{error:?}");

    fs::remove_dir_all(&data)?;
    fs::rename(&newest, &data)?;
    grid.start_node(NODE).await?;
    add_everywhere(&client).await?;
    grid.stop().await;
    Ok(())
}
