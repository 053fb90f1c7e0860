fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    // One at a time, because the examples are separate programs.
    for file in std::fs::read_dir("proto")? {
        afdg_agent_build::compile(&[file?.path()], &["proto"])?;
    }
    Ok(())
}
