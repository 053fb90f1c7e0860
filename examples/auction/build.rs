fn main() -> Result<(), afdg_agent_build::Error> {
    afdg_agent_build::compile(&["proto/auction.proto"], &["proto"])
}
