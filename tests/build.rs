fn main() -> Result<(), afdg_agent_build::Error> {
    afdg_agent_build::compile(
        &[
            "proto/register/v1/register.proto",
            "proto/mail/v1/mail.proto",
            "proto/mirror/v1/mirror.proto",
            "proto/alarm/v1/alarm.proto",
            "proto/relay/v1/relay.proto",
            "proto/ticker/v1/ticker.proto",
            "proto/visit/v1/visit.proto",
            "proto/shelf/v1/shelf.proto",
            "proto/names/v1/names.proto",
            "proto/club/v1/club.proto",
            "proto/hazard/v1/hazard.proto",
            "proto/checkout/v1/checkout.proto",
            "proto/meter/v1/meter.proto",
            "proto/errand/v1/errand.proto",
            "proto/tally/v1/tally.proto",
            "proto/lists/v1/lists.proto",
            "conformance/proto/conformance/v1/conformance.proto",
            "conformance/proto/rust/v1/flows.proto",
            "conformance/proto/rust/v1/hooks.proto",
            "conformance/proto/rust/v1/writers.proto",
        ],
        &["proto", "conformance/proto"],
    )
}
