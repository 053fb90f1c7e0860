//! The settings of traces. No test exports anything.

use super::*;
use std::time::Duration;

const ENDPOINT: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1");
const OWN: &str = "endpoint = 'http://127.0.0.1:2'";

/// Returns an extension's settings, and the lines of `afdg config show`.
fn resolve(file: &str, variables: &[(&str, &str)]) -> (TraceSettings, Vec<String>) {
    let environment = |name: &str| variables.iter().rfind(|one| one.0 == name).map(|one| one.1.to_owned());
    let mut settings = Settings::new("c.toml".as_ref(), &environment);
    let traces = toml::from_str::<TracesFile>(file).unwrap().resolve(Role::Extension, &mut settings).unwrap();
    let shown = settings.into_shown().into_iter().map(|one| [one.name, one.value, one.from].join("|"));
    (traces, shown.collect())
}

#[test]
fn wrong_settings_are_explained() {
    let resolve = |role, text: &str| {
        let mut settings = Settings::new("c.toml".as_ref(), &|_| None);
        toml::from_str::<TracesFile>(text).unwrap().resolve(role, &mut settings)
    };
    let good = resolve(Role::Extension, "endpoint = 'https://[::1]:4317'\nsample_ratio = 1").unwrap();
    assert!(good.collector.is_some() && good.sample_ratio == 1.0);
    for (role, text, advice) in [
        (Role::Extension, "endpoint = 'collector:4317'", "such as http://"),
        (Role::Extension, "endpoint = 'http://collector:4318/v1/traces'", "over gRPC"),
        (Role::RegionNode, "endpoint = 'https://ann:s3cret@collector'", "credentials"),
        (Role::Extension, "sample_ratio = 10", "between 0 and 1"),
        (Role::Extension, "sample_ratio = nan", "between 0 and 1"),
        (Role::RegionNode, "sample_ratio = 1", "setting of extensions"),
    ] {
        let error = resolve(role, text).unwrap_err().to_string();
        assert!(error.contains(advice) && !error.contains("s3cret"), "{text}: {error}");
    }
}

#[test]
fn the_most_specific_endpoint_wins() {
    let for_traces = |value| ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", value);
    let insecure = ("OTEL_EXPORTER_OTLP_INSECURE", "TRUE");
    for (file, variables, url, source) in [
        ("", &[][..], None, "default"),
        ("", &[ENDPOINT, for_traces(" ")], Some(ENDPOINT.1), ENDPOINT.0),
        (
            "",
            &[ENDPOINT, for_traces("http://127.0.0.1:3/\r\n")],
            Some("http://127.0.0.1:3"),
            "TRACES_ENDPOINT",
        ),
        ("", &[for_traces("127.0.0.1:3")], Some("https://127.0.0.1:3"), "TRACES_ENDPOINT"),
        ("", &[for_traces("127.0.0.1:3"), insecure], Some("http://127.0.0.1:3"), "TRACES_ENDPOINT"),
        ("", &[("OTEL_TRACES_EXPORTER", "console, OTLP")], Some("http://localhost:4317"), "EXPORTER"),
        ("", &[ENDPOINT, ("OTEL_TRACES_EXPORTER", "none")], None, "OTEL_TRACES_EXPORTER"),
        ("", &[ENDPOINT, ("OTEL_SDK_DISABLED", "True")], None, "OTEL_SDK_DISABLED"),
        (OWN, &[ENDPOINT, for_traces("?")], Some("http://127.0.0.1:2"), "file c.toml"),
    ] {
        let (traces, shown) = resolve(file, variables);
        assert_eq!(traces.collector, url.map(|url| url.parse().unwrap()), "{variables:?}");
        assert!(shown[0].starts_with("traces.endpoint|") && shown[0].ends_with(source), "{shown:?}");
        assert_eq!((shown.len(), traces.warnings.len()), (2, 0), "{shown:?} {traces:?}");
    }
}

#[test]
fn an_unusable_value_causes_one_warning_without_secrets() {
    for (file, name, value, exports) in [
        ("", "OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf", false),
        ("", "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "pigeon", true),
        ("", "OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:4318/v1/traces", false),
        ("", "OTEL_EXPORTER_OTLP_ENDPOINT", "https://ann:s3cret@127.0.0.1", false),
        ("", "OTEL_TRACES_EXPORTER", "zipkin", false),
        ("", "OTEL_TRACES_EXPORTER", "otpl", true),
        ("", "OTEL_SDK_DISABLED", "1", true),
        ("", "OTEL_TRACES_SAMPLER", "xray", true),
        ("", "OTEL_EXPORTER_OTLP_HEADERS", "a=s3cret,Bearer s3cret", true),
        ("", "OTEL_EXPORTER_OTLP_TIMEOUT", "10s", true),
        ("", "OTEL_EXPORTER_OTLP_CLIENT_KEY", "tls.key", true),
        ("", "OTEL_BSP_MAX_QUEUE_SIZE", "0", true),
        ("", "OTEL_PROPAGATORS", "b3", true),
        (OWN, "OTEL_EXPORTER_OTLP_PROTOCOL", "http/json", true),
        (OWN, "OTEL_SDK_DISABLED", "true", true),
    ] {
        let (traces, shown) = resolve(file, &[ENDPOINT, (name, value)]);
        assert_eq!(traces.collector.is_some(), exports, "{name}={value}");
        assert!(matches!(&traces.warnings[..], [warning] if warning.starts_with(name)), "{traces:?}");
        assert!(!format!("{traces:?} {shown:?}").contains("s3cret"), "{traces:?} {shown:?}");
    }
}

#[test]
fn the_sampler_applies_unless_the_file_has_a_ratio() {
    for (file, sampler, argument, expected, source) in [
        ("", "", "0.5", (0.01, true), "default"),
        ("", "always_on", "0.5", (1.0, false), "SAMPLER"),
        ("", "ParentBased_Always_Off", "", (0.0, true), "SAMPLER"),
        ("", "traceidratio", "0.25", (0.25, false), "SAMPLER_ARG"),
        ("", "parentbased_traceidratio", "NaN", (1.0, true), "SAMPLER"),
        ("sample_ratio = 0.5", "always_off", "", (0.5, true), "c.toml"),
    ] {
        let (traces, shown) =
            resolve(file, &[("OTEL_TRACES_SAMPLER", sampler), ("OTEL_TRACES_SAMPLER_ARG", argument)]);
        assert_eq!((traces.sample_ratio, traces.follows_clients), expected, "{sampler}");
        assert!(shown[1].starts_with("traces.sample_ratio|") && shown[1].ends_with(source), "{shown:?}");
    }
}

#[test]
fn names_attributes_and_headers_are_decoded() {
    let (TraceSettings { options, .. }, shown) = resolve(
        "",
        &[
            ("OTEL_SERVICE_NAME", "shop\n"),
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other, team = a%2Cb%C3%BC,load=50%,"),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
            ("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Basic%20YQ==,team=gr%C3%BCn"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "1500"),
        ],
    );
    let resource: Vec<_> = options.resource.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(resource, ["service.name=other", "team=a,bü", "load=50%", "service.name=shop"]);
    let headers =
        Vec::from_iter(options.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())));
    assert_eq!(headers, [("authorization", "Basic YQ==".as_bytes()), ("team", "grün".as_bytes())]);
    assert_eq!(options.timeout, Duration::from_millis(1_500));
    assert!(shown.contains(&"otel.service_name|shop|environment OTEL_SERVICE_NAME".to_owned()), "{shown:?}");
}
