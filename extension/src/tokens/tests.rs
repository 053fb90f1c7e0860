use super::{
    provider_keys::{FETCH_EVERY, FETCH_PAUSE, KEYS_AGE_MAX, WAIT_TIME_MAX},
    *,
};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use jsonwebtoken::{
    Algorithm, EncodingKey, Header, encode, get_current_timestamp,
    jwk::{Jwk, JwkSet},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Instant, sleep};

fn ec_key() -> EncodingKey {
    let random = aws_lc_rs::rand::SystemRandom::new();
    let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
    EncodingKey::from_ec_der(key.as_ref())
}

#[tokio::test]
async fn json_web_tokens_need_a_known_key_and_all_claims() {
    let (key, other) = (ec_key(), ec_key());
    let mut jwk = Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap();
    jwk.common.key_id = Some("k1".to_owned());
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keys.json");
    std::fs::write(&file, serde_json::to_string(&JwkSet { keys: vec![jwk] }).unwrap()).unwrap();
    let settings = settings(KeySource::File(file));
    let tokens = Tokens::open(TokenFiles { tokens: None, jwt: Some(settings) }, &Reloads::default()).unwrap();

    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let good = json!({"sub": "ann", "iss": "login", "aud": "grid", "exp": now_s + 600});
    let with = |name: &str, value: serde_json::Value| {
        let mut claims = good.clone();
        claims[name] = value;
        claims
    };
    let signed = |header: Header, claims: &serde_json::Value, key: &EncodingKey| {
        encode(&Header { kid: Some("k1".to_owned()), ..header }, claims, key).unwrap()
    };
    let es256 = || Header::new(Algorithm::ES256);
    for _ in 0..2 {
        assert_eq!(tokens.verify(&signed(es256(), &good, &key)).unwrap().name, "jwt:ann".into());
    }
    let without_id = encode(&es256(), &with("exp", json!(now_s as f64 + 600.5)), &key).unwrap();
    assert_eq!(tokens.verify(&without_id).unwrap().name, "jwt:ann".into());
    let mut wrong = vec![
        signed(es256(), &good, &other),
        signed(es256(), &with("exp", json!(now_s - 600)), &key),
        signed(es256(), &with("nbf", json!(now_s + 600)), &key),
        signed(es256(), &with("iss", json!("evil")), &key),
        signed(es256(), &with("aud", json!("shop")), &key),
        signed(es256(), &with("sub", json!(null)), &key),
        // The token's own choice of an algorithm must not count.
        signed(Header::new(Algorithm::HS256), &good, &EncodingKey::from_secret(b"k1").unwrap()),
        "s3cret".to_owned(),
    ];
    let valid = signed(es256(), &good, &key);
    let (head, signature) = valid.rsplit_once('.').unwrap();
    wrong.push(format!("{head}."));
    wrong.push(format!("eyJhbGciOiJub25lIn0.{}.", head.split_once('.').unwrap().1));
    wrong.push(format!("{head}.{}", signature.chars().rev().collect::<String>()));
    for token in wrong {
        assert!(tokens.verify(&token).is_err(), "{token}");
    }
}

/// A key of an identity provider.
struct Signer {
    id: &'static str,
    key: EncodingKey,
}

impl Signer {
    fn new(id: &'static str) -> Self {
        Self { id, key: ec_key() }
    }

    fn public(&self) -> Value {
        let mut json =
            serde_json::to_value(Jwk::from_encoding_key(&self.key, Algorithm::ES256).unwrap()).unwrap();
        json["kid"] = json!(self.id);
        json
    }

    fn token(&self) -> String {
        self.token_until(get_current_timestamp() + 600)
    }

    fn token_until(&self, exp: u64) -> String {
        let header = Header { kid: Some(self.id.to_owned()), ..Header::new(Algorithm::ES256) };
        encode(&header, &json!({"sub": "ann", "iss": "login", "aud": "grid", "exp": exp}), &self.key).unwrap()
    }
}

fn key_set(keys: &[Value]) -> String {
    json!({ "keys": keys }).to_string()
}

fn settings(keys: KeySource) -> JwtSettings {
    JwtSettings { keys, issuer: "login".to_owned(), audience: "grid".to_owned(), claims: Vec::new() }
}

fn open(keys: PathBuf, reloads: &Reloads) -> Result<Tokens, TokenFileError> {
    Tokens::open(TokenFiles { tokens: None, jwt: Some(settings(KeySource::File(keys))) }, reloads)
}

#[tokio::test(start_paused = true)]
async fn a_removed_key_stops_working_whatever_else_is_wrong_with_the_file() {
    let (removed, kept) = (Signer::new("removed"), Signer::new("kept"));
    let damaged = json!({"kty": "RSA", "n": "!", "e": "AQAB"});
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("keys.json");
    for (content, keeps_other, expected) in [
        (Some(key_set(&[kept.public(), damaged])), true, "key 2 is damaged"),
        (Some(key_set(&[kept.public()]) + ","), false, "is not a JSON web key set"),
        (None, false, "All JSON web tokens are refused"),
    ] {
        std::fs::write(&file, format!("\u{feff}{}", key_set(&[removed.public(), kept.public()]))).unwrap();
        let reloads = Reloads::default();
        let tokens = open(file.clone(), &reloads).unwrap();
        let token = removed.token();
        assert!(tokens.verify(&token).is_ok());

        content.map_or_else(|| std::fs::remove_file(&file), |text| std::fs::write(&file, text)).unwrap();
        reloads.failing().await;
        assert!(tokens.verify(&token).is_err(), "{expected}");
        assert_eq!(tokens.verify(&kept.token()).is_ok(), keeps_other, "{expected}");
        assert!(reloads.problems()[0].1.contains(expected), "{:?}", reloads.problems());
        assert_eq!(open(file.clone(), &reloads).is_ok(), keeps_other, "a start with: {expected}");
    }
}

/// Returns `true` if a set with this key accepts the token. The set must have no problem.
fn verifies(key: Value, token: &str, source: KeySource) -> bool {
    let loaded = KeySet::parse(&key_set(&[key]), &settings(source)).unwrap();
    assert_eq!(loaded.problem, None);
    loaded.value.verify(token, hash(token.as_bytes())).is_ok()
}

fn file() -> KeySource {
    KeySource::File(PathBuf::new())
}

fn url() -> KeySource {
    KeySource::Url("https://login.test/keys".parse().unwrap())
}

#[test]
fn only_keys_for_signatures_verify_tokens() {
    let signer = Signer::new("k");
    for (field, value, expected) in [
        ("use", json!("sig"), true),
        ("use", json!("enc"), false),
        ("use", json!("tls"), false),
        ("key_ops", json!(["sign", "verify"]), true),
        ("key_ops", json!(["encrypt"]), false),
        ("key_ops", json!([]), false),
        ("alg", json!(null), true),
        ("alg", json!("ECDH-ES"), false),
        ("alg", json!("RSA-OAEP"), false),
        ("crv", json!("secp256k1"), false),
        ("kty", json!("AKP"), false),
    ] {
        let mut key = signer.public();
        key[field] = value;
        assert_eq!(verifies(key.clone(), &signer.token(), file()), expected, "{key}");
    }
}

#[test]
fn a_secret_key_counts_only_in_a_file() {
    let key = EncodingKey::from_secret(&[7; 32]).unwrap();
    let claims = json!({"sub": "ann", "iss": "login", "aud": "grid", "exp": get_current_timestamp() + 600});
    let token = encode(&Header::new(Algorithm::HS256), &claims, &key).unwrap();
    let key = serde_json::to_value(Jwk::from_encoding_key(&key, Algorithm::HS256).unwrap()).unwrap();
    assert_eq!([file(), url()].map(|source| verifies(key.clone(), &token, source)), [true, false]);
}

#[test]
fn a_token_is_valid_for_a_minute_after_its_expiry() {
    let signer = Signer::new("k");
    let is_valid =
        |ago_s| verifies(signer.public(), &signer.token_until(get_current_timestamp() - ago_s), file());
    assert_eq!([30, 61].map(is_valid), [true, false]);
}

/// An identity provider, and the tokens of an extension that uses it.
struct Provider {
    /// The response, or `None` if the provider hangs; and the number of fetches.
    state: Arc<Mutex<(Option<Content>, u32)>>,
    reloads: Reloads,
    tokens: Tokens,
}

impl Provider {
    fn new(response: Option<Content>) -> Self {
        let (state, reloads) = (Arc::new(Mutex::new((response, 0))), Reloads::default());
        let shared = Arc::clone(&state);
        let fetch: Fetch = Box::new(move || {
            let mut state = shared.lock();
            state.1 += 1;
            match state.0.clone() {
                Some(response) => Box::pin(std::future::ready(response)),
                None => Box::pin(std::future::pending()),
            }
        });
        let keys = ProviderKeys::start(fetch, settings(url()), reloads.register("JWT keys"));
        Self { state, reloads, tokens: Tokens { names: None, keys: Some(Keys::Provider(keys)) } }
    }

    fn respond(&self, response: Option<Content>) {
        self.state.lock().0 = response;
    }

    fn fetches(&self) -> u32 {
        self.state.lock().1
    }

    /// Handles a token as a request does.
    async fn accepts(&self, token: &str) -> bool {
        if self.tokens.lacks_key_of(token) {
            self.tokens.refresh_keys().await;
        }
        self.tokens.verify(token).is_ok()
    }
}

fn only(signer: &Signer) -> Option<Content> {
    Some(Ok(key_set(&[signer.public()])))
}

const MOMENT: Duration = Duration::from_millis(10);

#[tokio::test(start_paused = true)]
async fn a_new_key_works_at_once_and_a_withdrawn_one_ends_with_the_next_fetch() {
    let (first, second) = (Signer::new("first"), Signer::new("second"));
    let provider = Provider::new(only(&first));
    assert!(provider.accepts(&first.token()).await);
    provider.respond(only(&second));
    let token = second.token();
    assert!(provider.accepts(&token).await);
    provider.respond(Some(Ok(key_set(&[]))));
    sleep(FETCH_EVERY + MOMENT).await;
    assert!(provider.tokens.verify(&token).is_err());
    assert_eq!(provider.fetches(), 3);
}

#[tokio::test(start_paused = true)]
async fn unknown_keys_cause_few_fetches_and_delay_no_other_token() {
    let (known, unknown) = (Signer::new("known"), Signer::new("unknown").token());
    let provider = Provider::new(only(&known));
    let (token, began) = (known.token(), Instant::now());
    while began.elapsed() < 3 * FETCH_PAUSE - MOMENT {
        assert!(!provider.accepts(&unknown).await && !provider.accepts("s3cret").await);
        sleep(MOMENT).await;
    }
    assert_eq!(provider.fetches(), 4);

    provider.respond(None);
    sleep(FETCH_PAUSE).await;
    for (token, is_valid, waited) in [(&token, true, Duration::ZERO), (&unknown, false, WAIT_TIME_MAX)] {
        let began = Instant::now();
        assert_eq!((provider.accepts(token).await, began.elapsed()), (is_valid, waited));
    }
}

#[tokio::test(start_paused = true)]
async fn keys_outlast_a_failure_of_the_provider_for_a_day() {
    let signer = Signer::new("k");
    let (provider, token) = (Provider::new(Some(Err("refused".to_owned()))), signer.token());
    assert!(provider.tokens.lacks_key_of(&token) && !provider.tokens.refresh_keys().await);
    provider.respond(only(&signer));
    sleep(FETCH_PAUSE + MOMENT).await;
    assert!(provider.accepts(&token).await && provider.reloads.problems().is_empty());

    provider.respond(Some(Ok("<html>Maintenance</html>".to_owned())));
    sleep(KEYS_AGE_MAX - FETCH_PAUSE).await;
    assert!(provider.accepts(&token).await);
    let problem = provider.reloads.problems().remove(0).1;
    assert!(problem.starts_with("https://login.test/keys: is not a JSON web key set"), "{problem}");
    sleep(2 * FETCH_PAUSE).await;
    assert!(!provider.accepts(&token).await);
}

#[test]
fn the_tokens_of_usual_providers_are_accepted() {
    let signer = Signer::new("k1");
    let accepts = |issuer: &str, key: Value, header: Value, mut claims: Value| {
        (claims["sub"], claims["exp"]) = (json!("ann"), json!(get_current_timestamp() + 600));
        let parts =
            [header, claims].map(|part| data_encoding::BASE64URL_NOPAD.encode(part.to_string().as_bytes()));
        let signed = parts.join(".");
        let signature = jsonwebtoken::crypto::sign(signed.as_bytes(), &signer.key, Algorithm::ES256).unwrap();
        let token = format!("{signed}.{signature}");
        let settings = JwtSettings { issuer: issuer.to_owned(), ..settings(KeySource::File("keys".into())) };
        KeySet::parse(&key_set(&[key]), &settings)
            .unwrap()
            .value
            .verify(&token, hash(token.as_bytes()))
            .is_ok()
    };
    let header = json!({"alg": "ES256", "kid": "k1", "typ": "at+jwt"});
    for (issuer, claims, expected) in [
        ("login", json!({"iss": "login", "aud": ["account", "grid"]}), true),
        ("login", json!({"iss": "login", "client_id": "grid"}), true),
        ("login", json!({"iss": "login", "client_id": "grid", "aud": "shop"}), false),
        ("login", json!({"iss": "login", "client_id": "shop"}), false),
        ("login", json!({"iss": "login"}), false),
        ("login", json!({"aud": "grid"}), false),
        ("login", json!({"iss": "login", "aud": "grid", "nbf": "now"}), false),
        ("login", json!({"iss": "accounts.google.com", "aud": "grid"}), false),
        ("https://accounts.google.com", json!({"iss": "accounts.google.com", "aud": "grid"}), true),
    ] {
        assert_eq!(accepts(issuer, signer.public(), header.clone(), claims.clone()), expected, "{claims}");
    }
    let (claims, mut without_id) = (json!({"iss": "login", "aud": "grid"}), signer.public());
    without_id["kid"].take();
    assert!(accepts("login", without_id, header, claims.clone()));
    assert!(!accepts("login", signer.public(), json!({"alg": "ES256", "crit": ["x"], "x": 1}), claims));
}
