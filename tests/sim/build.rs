fn main() -> Result<(), afdg_agent_build::Error> {
    afdg_agent_build::compile(&["proto/travel/v1/travel.proto"], &["proto"])
}
