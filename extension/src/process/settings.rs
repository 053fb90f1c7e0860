//! Settings of an extension.

use crate::{
    ConsoleConfig, DRAIN_DELAY_DEFAULT, ExtensionConfig, HttpConfig, JwtSettings, KafkaConfig, KeySource,
    KeyUrl, MEMORY_BYTES_DEFAULT, MEMORY_BYTES_MIN, TokenFiles,
};
use afdg_process::{
    ProcessFile, ProcessSettings, Protection, ProtectionFile, Settings, SettingsError, TracesFile,
    environment, peer_token,
};
use afdg_types::Role;
use serde::Deserialize;
use std::{net::SocketAddr, path::PathBuf, time::Duration};

const DRAIN_DELAY_MS_MAX: u64 = 60_000;

/// Content of the settings file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct File {
    /// Name of the extension in logs.
    name: Option<String>,
    listen: Option<String>,
    health_listen: Option<String>,
    metrics_token: Option<String>,
    console_listen: Option<String>,
    /// Host names of the console, besides `localhost` and IP addresses.
    console_hosts: Option<Vec<String>>,
    http_listen: Option<String>,
    /// Origins of the web pages that may use the HTTP port, such as `https://shop.example.com`. `*` allows all, without
    /// client certificates.
    http_origins: Option<Vec<String>>,
    /// Host names of the HTTP port, besides `localhost` and IP addresses. By default any, except on a loopback address.
    http_hosts: Option<Vec<String>>,
    kafka_listen: Option<String>,
    /// `host:port` at which Kafka clients reach this extension or its load balancer. By default, `kafka_listen`.
    kafka_advertise: Option<String>,
    /// Advertised addresses of all extensions, if there is no load balancer.
    kafka_brokers: Option<Vec<String>>,
    /// `true` creates a topic when a Kafka client first asks for it.
    kafka_create_topics: Option<bool>,
    catalog: Option<Vec<String>>,
    peer_token: Option<String>,
    peer_token_accepted: Option<String>,
    tls: Option<PathBuf>,
    /// Folder with a second certificate, for clients. By default, `tls`. A client sees the certificate in `tls`
    /// only if it connects to a name that only that certificate has. Client certificates need a `ca.crt` in this
    /// folder.
    client_tls: Option<PathBuf>,
    plaintext: Option<bool>,
    tokens: Option<PathBuf>,
    jwt: JwtFile,
    /// Time to keep serving after SIGTERM, until load balancers notice. At most 1 minute.
    drain_delay_ms: Option<u64>,
    /// Memory that the process may use, at least 512 MiB. Its [pools](limits.md#memory-of-an-extension) get half.
    memory_bytes: Option<u64>,
    traces: TracesFile,
    log: Option<String>,
    log_format: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct JwtFile {
    /// File or URL with the public keys of JSON web tokens. Needs `jwt.issuer` and `jwt.audience`.
    keys: Option<String>,
    /// Required value of a token's claim `iss`.
    issuer: Option<String>,
    /// Required value of a token's claim `aud`.
    audience: Option<String>,
    /// The [claims](../operate/public.md#claims) that rules and handlers get, each as `NAME` or `NAME=PATH`.
    claims: Option<Vec<String>>,
}

fn tokens(
    tokens: Option<PathBuf>,
    jwt: JwtFile,
    protection: &Protection,
    settings: &mut Settings<'_>,
) -> Result<TokenFiles, SettingsError> {
    let tokens = settings.optional("tokens", tokens, Some(environment::TOKENS), None)?;
    let keys: Option<String> = settings.optional("jwt.keys", jwt.keys, None, None)?;
    let issuer: Option<String> = settings.optional("jwt.issuer", jwt.issuer, None, None)?;
    let audience: Option<String> = settings.optional("jwt.audience", jwt.audience, None, None)?;
    let claims: Vec<String> = settings.optional("jwt.claims", jwt.claims, None, None)?.unwrap_or_default();
    let claims =
        claims.iter().map(|claim| claim.parse().or_else(|problem| settings.invalid("jwt.claims", problem)));
    let claims: Vec<_> = claims.collect::<Result<_, _>>()?;
    let jwt = match (keys, issuer, audience) {
        (None, None, None) if claims.is_empty() => None,
        (None, None, None) => return settings.invalid("jwt.claims", "needs 'jwt.keys'"),
        (Some(keys), Some(issuer), Some(audience)) => {
            Some(JwtSettings { keys: key_source(keys, protection, settings)?, issuer, audience, claims })
        }
        _ => return settings.invalid("jwt.keys", "needs 'jwt.issuer' and 'jwt.audience', and they need it"),
    };
    Ok(TokenFiles { tokens, jwt })
}

fn key_source(
    text: String,
    protection: &Protection,
    settings: &Settings<'_>,
) -> Result<KeySource, SettingsError> {
    if !text.contains("://") {
        return Ok(KeySource::File(text.into()));
    }
    let url: KeyUrl = text.parse().or_else(|problem| settings.invalid("jwt.keys", problem))?;
    if !url.is_protected() && !protection.allows_plaintext() {
        let problem = "needs https, because whoever can replace the keys can act as any caller; or set 'plaintext = true'";
        return settings.invalid("jwt.keys", problem);
    }
    Ok(KeySource::Url(url))
}

fn console(
    listen: Option<String>,
    hosts: Option<Vec<String>>,
    process: &ProcessSettings,
    settings: &mut Settings<'_>,
) -> Result<Option<ConsoleConfig>, SettingsError> {
    let listen = settings.optional("console_listen", listen, Some(environment::CONSOLE_LISTEN), None)?;
    let hosts = settings.optional("console_hosts", hosts, None, None)?.unwrap_or_default();
    if !hosts.iter().all(|host| HttpConfig::is_host_name(host)) {
        return settings.invalid("console_hosts", "must contain host names without scheme, port or wildcard");
    }
    let Some(listen) = listen else { return Ok(None) };
    settings.check_address("console_listen", &listen)?;
    process.protection.check_listen("console_listen", &listen, settings)?;
    Ok(Some(ConsoleConfig { listen, hosts }))
}

fn http(
    listen: Option<String>,
    origins: Option<Vec<String>>,
    hosts: Option<Vec<String>>,
    process: &ProcessSettings,
    settings: &mut Settings<'_>,
) -> Result<Option<HttpConfig>, SettingsError> {
    let listen = settings.optional("http_listen", listen, Some(environment::HTTP_LISTEN), None)?;
    let written = settings.optional("http_origins", origins, None, None)?.unwrap_or_default();
    let mut origins = Vec::new();
    for origin in written {
        match origin.parse() {
            Ok(origin) => origins.push(origin),
            Err(problem) => {
                return settings.invalid("http_origins", format!("contains {origin:?}, but {problem}"));
            }
        }
    }
    let hosts = settings.optional("http_hosts", hosts, None, None)?.unwrap_or_default();
    if !hosts.iter().all(|host| HttpConfig::is_host_name(host)) {
        return settings.invalid("http_hosts", "must contain host names without scheme, port or wildcard");
    }
    let Some(listen) = listen else { return Ok(None) };
    settings.check_address("http_listen", &listen)?;
    process.protection.check_listen("http_listen", &listen, settings)?;
    Ok(Some(HttpConfig { listen, origins, hosts, is_development: false }))
}

fn kafka(
    listen: Option<String>,
    advertise: Option<String>,
    brokers: Option<Vec<String>>,
    create_topics: Option<bool>,
    process: &ProcessSettings,
    settings: &mut Settings<'_>,
) -> Result<Option<KafkaConfig>, SettingsError> {
    let listen = settings.optional("kafka_listen", listen, Some(environment::KAFKA_LISTEN), None)?;
    let advertise =
        settings.optional("kafka_advertise", advertise, Some(environment::KAFKA_ADVERTISE), None)?;
    let brokers = settings.optional("kafka_brokers", brokers, None, None)?.unwrap_or_default();
    let create_topics = settings.value("kafka_create_topics", create_topics, None, Some(false))?;
    let Some(listen) = listen else { return Ok(None) };
    settings.check_address("kafka_listen", &listen)?;
    process.protection.check_listen("kafka_listen", &listen, settings)?;
    let own = advertise.as_ref().unwrap_or(&listen);
    let others = brokers.iter().map(|address| ("kafka_brokers", address));
    for (name, address) in std::iter::once(("kafka_advertise", own)).chain(others) {
        settings.check_address(name, address)?;
        if address.contains(['/', ','])
            || address.parse().is_ok_and(|at: SocketAddr| at.ip().is_unspecified())
        {
            return settings
                .invalid(name, format!("needs a host:port that clients can connect to; {address} is none"));
        }
    }
    if !brokers.is_empty() && !brokers.contains(own) {
        return settings
            .invalid("kafka_brokers", format!("must contain this extension's address too, {own}"));
    }
    let uses_tls = matches!(process.protection, Protection::Tls(_)) && !process.protection.allows_plaintext();
    Ok(Some(KafkaConfig { listen, advertise, brokers, uses_tls, create_topics }))
}

/// Combines the file with the environment and the defaults, and validates the result.
pub fn resolve(
    file: File,
    settings: &mut Settings<'_>,
) -> Result<(ExtensionConfig, ProcessSettings), SettingsError> {
    let listen =
        settings.value("listen", file.listen, Some(environment::LISTEN), Some("0.0.0.0:7400".to_owned()))?;
    let protection = ProtectionFile { tls: file.tls, client_tls: file.client_tls, plaintext: file.plaintext };
    let process = ProcessFile {
        log: file.log,
        log_format: file.log_format,
        health_listen: file.health_listen,
        metrics_token: file.metrics_token,
        protection,
        traces: file.traces,
    };
    let process = ProcessSettings::resolve(process, Role::Extension, &listen, settings)?;
    let default = DRAIN_DELAY_DEFAULT.as_millis() as u64;
    let drain_delay_ms = settings.value("drain_delay_ms", file.drain_delay_ms, None, Some(default))?;
    if drain_delay_ms > DRAIN_DELAY_MS_MAX {
        return settings
            .invalid("drain_delay_ms", format!("must be at most {DRAIN_DELAY_MS_MAX} (1 minute)"));
    }
    let (variable, default) = (Some(environment::MEMORY_BYTES), Some(MEMORY_BYTES_DEFAULT));
    let memory_bytes = settings.value("memory_bytes", file.memory_bytes, variable, default)?;
    if memory_bytes < MEMORY_BYTES_MIN {
        let problem =
            format!("must be at least {MEMORY_BYTES_MIN} (512 MiB), so that the largest requests fit");
        return settings.invalid("memory_bytes", problem);
    }
    let name = settings.value("name", file.name, Some(environment::NAME), Some("extension".to_owned()))?;
    let console = console(file.console_listen, file.console_hosts, &process, settings)?;
    let http = http(file.http_listen, file.http_origins, file.http_hosts, &process, settings)?;
    let kafka = kafka(
        file.kafka_listen,
        file.kafka_advertise,
        file.kafka_brokers,
        file.kafka_create_topics,
        &process,
        settings,
    )?;
    let ports = [
        Some(&listen),
        console.as_ref().map(|port| &port.listen),
        http.as_ref().map(|port| &port.listen),
        kafka.as_ref().map(|port| &port.listen),
    ];
    let config = ExtensionConfig {
        is_open_without_rules: ports.iter().flatten().all(|port| process.protection.is_plain_loopback(port)),
        name,
        listen,
        health_listen: process.health_listen.clone(),
        console,
        http,
        kafka,
        catalog_addresses: settings.value("catalog", file.catalog, Some(environment::CATALOG), None)?,
        tokens: tokens(file.tokens, file.jwt, &process.protection, settings)?,
        peer_token: peer_token(file.peer_token, file.peer_token_accepted, settings)?,
        drain_delay: Duration::from_millis(drain_delay_ms),
        memory_bytes,
    };
    settings.check_address("listen", &config.listen)?;
    settings.check_addresses("catalog", &config.catalog_addresses)?;
    Ok((config, process))
}
