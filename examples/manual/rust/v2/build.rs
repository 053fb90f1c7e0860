fn main() -> Result<(), afdg_agent_build::Error> {
    afdg_agent_build::compile(&["proto/club.proto"], &["proto"])?;
    afdg_agent_build::compile(&["../proto/trial.proto"], &["../proto"])
}
