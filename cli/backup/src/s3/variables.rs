//! Reads and checks the `AWS_*` variables. Sends no request.
//!
//! `object_store` takes values as they are, and panics if one does not fit into a URL or a header. Errors name the
//! variable and never its value, which may be a secret.

use super::transport::Connector;
use crate::{Error, location::unwrapped};
use afdg_runtime::read_text;
use http::{HeaderValue, Uri};
use object_store::{
    Certificate, ClientConfigKey as Client, ClientOptions,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum},
    signer::Url,
};
use std::{collections::HashMap, ffi::OsString, fs::File};

/// The variable of AWS's tools for further certificate authorities. `object_store` does not read it.
const CA_BUNDLE: &str = "AWS_CA_BUNDLE";
/// The HTTP client reads these by itself, also in lower case.
const PROXIES: [&str; 3] = ["ALL_PROXY", "HTTPS_PROXY", "HTTP_PROXY"];
const URL_BYTES_MAX: usize = 2_048;
/// A shorter secret is also part of ordinary words, where hiding it would reveal it.
const HIDDEN_BYTES_MIN: usize = 8;
/// The settings of the ways to get credentials without an access key.
const OF_ROLES: [Key; 8] = [
    Key::MetadataEndpoint,
    Key::ContainerCredentialsRelativeUri,
    Key::ContainerCredentialsFullUri,
    Key::ContainerAuthorizationTokenFile,
    Key::WebIdentityTokenFile,
    Key::RoleArn,
    Key::RoleSessionName,
    Key::StsEndpoint,
];

/// The checked settings of a store.
#[derive(Default)]
pub(crate) struct Variables {
    values: HashMap<Key, Variable>,
    ca_bundle: Option<String>,
    /// Names of the variables that set a proxy.
    proxies: Vec<String>,
}

struct Variable {
    name: String,
    value: String,
}

impl Variables {
    /// Reads an environment. An empty variable counts as not set. Of two names for one setting, the later one counts.
    pub fn read(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Self, Error> {
        let mut variables = Self::default();
        for (name, value) in environment {
            let (name, value) = (name.to_string_lossy().into_owned(), value.to_string_lossy());
            let value = unwrapped(&value).to_owned();
            if value.is_empty() {
                continue;
            } else if name == CA_BUNDLE {
                variables.ca_bundle = Some(value);
            } else if PROXIES.contains(&name.to_ascii_uppercase().as_str()) {
                variables.proxies.push(name);
            } else if let (true, Ok(key)) = (name.starts_with("AWS_"), name.to_ascii_lowercase().parse()) {
                variables.values.insert(key, Variable { name, value });
            }
        }
        variables.remove_overridden();
        variables.check_values()?;
        variables.check_credentials()?;
        variables.check_endpoint()?;
        Ok(variables)
    }

    /// Returns a client that uploads with a checksum. Unless the user has chosen the checksum, also returns one without.
    pub(super) fn clients(&self, bucket: &str) -> Result<(AmazonS3, Option<AmazonS3>), Error> {
        let builder = self.builder(bucket, None);
        let client = builder.clone().build().map_err(|error| self.explain(bucket, &error))?;
        if self.values.contains_key(&Key::Checksum) {
            return Ok((client, None));
        }
        Ok((builder.with_checksum_algorithm(Checksum::SHA256).build()?, Some(client)))
    }

    #[cfg(test)]
    pub(super) fn value(&self, bucket: &str, key: Key) -> Option<String> {
        self.builder(bucket, None).get_config_value(&key)
    }

    /// Removes the variables without effect, so that their values cause no error.
    fn remove_overridden(&mut self) {
        let values = &mut self.values;
        values.remove(&Key::Bucket);
        if let Some(endpoint) = values.remove(&Key::S3Endpoint) {
            values.insert(Key::Endpoint, endpoint);
        }
        if let Some(region) = values.remove(&Key::DefaultRegion) {
            values.entry(Key::Region).or_insert(region);
        }
        if values.contains_key(&Key::AccessKeyId) {
            values.retain(|key, _| !OF_ROLES.contains(key));
        } else {
            values.remove(&Key::Token);
        }
    }

    fn check_values(&mut self) -> Result<(), Error> {
        let is_aws = !self.values.contains_key(&Key::Endpoint);
        for (key, variable) in &mut self.values {
            let value = &variable.value;
            let checked = match key {
                Key::Client(Client::ProxyCaCertificate) => continue,
                _ if value.contains(char::REPLACEMENT_CHARACTER) => Err("is not valid UTF-8"),
                _ if value.contains(char::is_control) => {
                    Err("contains a line break or another control character")
                }
                Key::Endpoint | Key::MetadataEndpoint | Key::StsEndpoint => base_url(value),
                Key::ContainerCredentialsFullUri => url(value).map(String::from),
                Key::ContainerCredentialsRelativeUri
                    if !value.starts_with('/') || value.parse::<Uri>().is_err() =>
                {
                    Err("must be the path of a URL")
                }
                // AWS's regions are part of host names. Other stores choose their names freely.
                Key::Region if is_aws => aws_region(value),
                _ => continue,
            };
            variable.value = checked.map_err(|problem| variable.invalid(problem))?;
        }
        Ok(())
    }

    fn check_credentials(&self) -> Result<(), Error> {
        match [Key::AccessKeyId, Key::SecretAccessKey].map(|key| self.values.get(&key)) {
            [Some(id), None] => {
                return Err(id.invalid("is set, but AWS_SECRET_ACCESS_KEY is missing or empty"));
            }
            [None, Some(secret)] => {
                return Err(secret.invalid("is set, but AWS_ACCESS_KEY_ID is missing or empty"));
            }
            _ => {}
        }
        // The library reads this file before each renewal, and sends it unchanged as a header.
        if let Some(file) = self.values.get(&Key::ContainerAuthorizationTokenFile)
            && std::fs::read(&file.value).is_ok_and(|token| HeaderValue::from_bytes(&token).is_err())
        {
            return Err(file.invalid("names a file with a line break; it must contain only the token"));
        }
        Ok(())
    }

    fn check_endpoint(&self) -> Result<(), Error> {
        match self.values.get(&Key::Endpoint) {
            Some(url) if url.value.starts_with("http:") && !self.is_true(Key::Client(Client::AllowHttp)) => {
                Err(url.invalid("has no TLS: use https://, or set AWS_ALLOW_HTTP=true"))
            }
            _ => Ok(()),
        }
    }

    fn is_true(&self, key: Key) -> bool {
        let value = self.values.get(&key).map(|variable| variable.value.to_ascii_lowercase());
        matches!(value.as_deref(), Some("1" | "true" | "on" | "yes" | "y"))
    }

    fn builder(&self, bucket: &str, without: Option<Key>) -> AmazonS3Builder {
        let (authorities, trust) = self.authorities();
        let options = ClientOptions::new().with_timeout_disabled();
        let mut builder = AmazonS3Builder::new()
            .with_client_options(authorities.into_iter().fold(options, ClientOptions::with_root_certificate))
            .with_http_connector(self.connector(trust))
            .with_bucket_name(bucket)
            // Objects are deleted one by one anyway, and some stores lack `DeleteObjects`.
            .with_disable_bulk_delete(true);
        for (key, variable) in self.values.iter().filter(|(key, _)| Some(**key) != without) {
            builder = builder.with_config(*key, &variable.value);
        }
        // AWS's certificates cover one label before the region's name, which can't hold every bucket.
        if !self.values.contains_key(&Key::Endpoint) && bucket.contains(['.', ':']) {
            builder = builder.with_virtual_hosted_style_request(false);
        }
        builder
    }

    /// Returns further certificate authorities, and the advice for a certificate that is not trusted. The file matters
    /// only then, so a problem with it is part of the advice.
    fn authorities(&self) -> (Vec<Certificate>, String) {
        let read = |file| -> Result<_, Box<dyn std::error::Error>> {
            Ok(Certificate::from_pem_bundle(File::open(file).and_then(read_text)?.as_bytes())?)
        };
        match self.ca_bundle.as_ref().map(read).transpose() {
            Ok(found) => (
                found.unwrap_or_default(),
                format!("set {CA_BUNDLE} to a PEM file with the store's authority"),
            ),
            Err(error) => (Vec::new(), format!("the file in {CA_BUNDLE} can't be read: {error}")),
        }
    }

    fn connector(&self, trust: String) -> Connector {
        let name = |key| self.values.get(&key).map(|variable| variable.name.as_str());
        let mut route = vec![name(Key::Endpoint).unwrap_or("AWS_REGION or AWS_ENDPOINT")];
        route.extend(name(Key::Client(Client::ProxyUrl)));
        route.extend(self.proxies.iter().map(String::as_str));
        let secrets =
            self.values.iter().filter(|(key, _)| is_secret(**key)).map(|(_, secret)| secret.value.clone());
        Connector {
            has_own_timeout: name(Key::Client(Client::Timeout))
                .or(name(Key::Client(Client::ReadTimeout)))
                .is_some(),
            route: route.join(" and "),
            trust,
            uses_role: name(Key::AccessKeyId).is_none() && !self.is_true(Key::SkipSignature),
            secrets: secrets.filter(|secret| secret.len() >= HIDDEN_BYTES_MIN).collect(),
        }
    }

    /// Names the variables that the library has refused: those without which its error changes.
    fn explain(&self, bucket: &str, error: &object_store::Error) -> Error {
        let mut why = error.to_string();
        let mut refused: Vec<_> = (self.values.iter())
            .filter(|(key, _)| ![Key::AccessKeyId, Key::SecretAccessKey].contains(key))
            .filter(|(key, _)| {
                !self.builder(bucket, Some(**key)).build().is_err_and(|other| other.to_string() == why)
            })
            .collect();
        refused.sort_by_key(|(_, variable)| &variable.name);
        if refused.iter().any(|(key, _)| is_secret(**key)) {
            why = "the value is not valid".to_owned();
        }
        let names: Vec<_> = refused.iter().map(|(_, variable)| variable.name.as_str()).collect();
        let names = if names.is_empty() { "the AWS_ variables".to_owned() } else { names.join(" and ") };
        Error::Invalid(format!("{names} can't be used: {}", why.trim_start_matches("Generic Config error: ")))
    }
}

impl Variable {
    fn invalid(&self, problem: &str) -> Error {
        Error::Invalid(format!("{} {problem}", self.name))
    }
}

fn is_secret(key: Key) -> bool {
    matches!(key, Key::SecretAccessKey | Key::Token | Key::Client(Client::ProxyUrl))
        || key.as_ref() == "aws_sse_customer_key_base64"
}

/// Returns a URL to which paths can be appended.
fn base_url(text: &str) -> Result<String, &'static str> {
    let url = url(text)?;
    if url.query().is_some() || url.fragment().is_some() {
        return Err("must not contain '?' or '#'");
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// Parses a URL with both parsers that the library uses.
fn url(text: &str) -> Result<Url, &'static str> {
    let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    if !matches!(scheme.as_deref(), Some("http" | "https")) {
        return Err("must begin with https:// or http://");
    }
    let is_valid = |url: &Url| url.as_str().len() <= URL_BYTES_MAX && url.as_str().parse::<Uri>().is_ok();
    match Url::parse(text).ok().filter(is_valid) {
        _ if text.contains('@') => {
            Err("must not contain credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
        }
        Some(url) if !text.contains(' ') => Ok(url),
        _ => Err("is not a valid URL, such as https://store.example:9000"),
    }
}

fn aws_region(text: &str) -> Result<String, &'static str> {
    let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && url(&format!("https://s3.{text}.amazonaws.com")).is_ok();
    is_name.then(|| text.to_ascii_lowercase()).ok_or("must be the name of a region, such as eu-west-1")
}
