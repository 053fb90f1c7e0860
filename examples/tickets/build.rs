fn main() -> Result<(), afdg_agent_build::Error> {
    afdg_agent_build::compile(&["proto/tickets/v1/tickets.proto"], &["proto"])
}
