fn main() -> Result<(), afdg_agent_build::Error> {
    afdg_agent_build::compile(&["proto/retail/v1/retail.proto"], &["proto"])
}
