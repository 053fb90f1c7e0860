//! Files and standard input as editors, shells and spreadsheets write them.

use crate::operators::afdg::{Afdg, PROGRAM, finish, isolated};
use anyhow::{Context, Result, ensure};
use data_encoding::BASE64;
use std::{
    io::{Seek, Write},
    process::Stdio,
};
use tokio::io::AsyncWriteExt;

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

async fn with_input(afdg: &Afdg, line: &str, input: &[u8]) -> Result<(i32, String)> {
    let (mut file, mut command) = (tempfile::tempfile()?, isolated(PROGRAM));
    file.write_all(input)?;
    file.rewind()?;
    command.args(words(line)).args(["--endpoint", &afdg.endpoint]).stdin(file);
    finish(command).await
}

/// Returns the key and the value of each new record, with `=` between them and bytes escaped.
async fn new_records(afdg: &Afdg, options: &str) -> Result<Vec<String>> {
    let mut records = Vec::new();
    for record in afdg.json(&words(&format!("topic read t --group g{options}"))).await? {
        let bytes_of = |name: &str| match record[format!("{name}_base64")].as_str() {
            Some(base64) => BASE64.decode(base64.as_bytes()),
            None => Ok(record[name].as_str().unwrap_or_default().into()),
        };
        records.push(format!("{}={}", bytes_of("key")?.escape_ascii(), bytes_of("value")?.escape_ascii()));
    }
    Ok(records)
}

#[tokio::test(flavor = "multi_thread")]
async fn input_is_read_as_it_was_meant() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|_| {}).await?;
    let afdg = Afdg::new(grid.endpoint());
    afdg.well(&words("topic create t --partitions 1")).await?;
    text_is_published_without_marks_and_line_ends(&afdg).await?;
    binary_records_are_published_unchanged(&afdg).await?;
    a_line_is_published_before_the_next_one_arrives(&afdg).await?;
    a_request_is_read_exactly_or_refused(&afdg).await?;
    grid.stop().await;
    Ok(())
}

async fn text_is_published_without_marks_and_line_ends(afdg: &Afdg) -> Result<()> {
    let inputs = [
        "\u{FEFF}o1,a\r\n \r\n,,\r\n\u{FEFF}o1,b\r\n\x1A".into(),
        utf16("\u{FEFF}sep=,\r\no1,a\r\no1,b"),
        b"o1,a\ro1,b\r".to_vec(),
    ];
    for input in &inputs {
        let published = with_input(afdg, "topic publish t --key-separator ,", input).await?;
        assert_eq!(published, (0, "published 2 records\n".to_owned()));
    }
    let (code, text) = with_input(afdg, "topic publish t", b"PK\x03\x04\x14\0\n").await?;
    ensure!(code == 2 && text.contains("line 1 is not UTF-8 text") && text.contains("--raw"), "{text}");
    assert_eq!(new_records(afdg, "").await?, ["o1=a", "o1=b"].repeat(inputs.len()));
    Ok(())
}

async fn binary_records_are_published_unchanged(afdg: &Afdg) -> Result<()> {
    let (code, text) = with_input(afdg, "topic publish t", b"a\n\xFF\n\xFE\0\nb\rc\n").await?;
    let is_told = text.contains("line 2 is not UTF-8") && text.contains("line 4 contains a carriage return");
    ensure!(code == 0 && is_told && text.matches("warning").count() == 2, "{text}");
    let published = with_input(afdg, "topic publish t --raw", b"\xFF\xFEa\0\r\n \n").await?;
    assert_eq!(published, (0, "published 2 records\n".to_owned()));
    assert_eq!(
        new_records(afdg, "").await?,
        ["=a", r"=\xff", r"=\xfe\x00", r"=b\rc", r"=\xff\xfea\x00\r", "= "]
    );
    Ok(())
}

async fn a_line_is_published_before_the_next_one_arrives(afdg: &Afdg) -> Result<()> {
    let mut command = isolated(PROGRAM);
    command
        .args(["topic", "publish", "t", "--endpoint", &afdg.endpoint])
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
    let mut input = child.stdin.take().context("no pipe")?;
    input.write_all(b"x\n\nincomplete").await?;
    assert_eq!(new_records(afdg, " --follow --max 1").await?, ["=x"]);
    drop(input);
    ensure!(child.wait().await?.success());
    Ok(())
}

async fn a_request_is_read_exactly_or_refused(afdg: &Afdg) -> Result<()> {
    let deposit = "call bank.v1.Account/a Deposit -";
    for (json, problem) in [
        (r#"{"cents":9007199254740993.0}"#, "field 'cents': 9007199254740993.0 would be rounded"),
        (r#"{"cents":5,"cents":700}"#, "field 'cents': it is given twice"),
    ] {
        let (code, text) = with_input(afdg, deposit, json.as_bytes()).await?;
        ensure!(code == 2 && text.contains(problem), "{text}");
    }
    let (code, text) = with_input(afdg, deposit, &utf16("\u{FEFF}{\r\n\"cents\": 5e2}\r\n")).await?;
    ensure!(code == 0 && text.contains(r#""cents": "500""#), "{text}");
    Ok(())
}

#[tokio::test]
async fn settings_and_tokens_can_be_utf16() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let run = |line: &str| {
        let mut command = isolated(PROGRAM);
        command.args(words(line)).current_dir(folder.path()).env("HOME", folder.path());
        finish(command)
    };
    std::fs::write(folder.path().join("c.toml"), utf16("\u{FEFF}data = \"d\"\r\nlissten = 1\r\n"))?;
    let (code, text) = run("config show --role catalog --config c.toml").await?;
    ensure!(code == 2 && text.contains("c.toml:2: unknown field `lissten`"), "{text}");
    std::fs::write(folder.path().join("token"), utf16("\u{FEFF}s3cret\r\n"))?;
    let (code, text) = run("context set a --endpoint https://127.0.0.1:1 --token-file token").await?;
    ensure!(code == 0, "{text}");
    Ok(())
}
