//! An S3 store on loopback, with the bucket `bucket`. It lacks `DeleteObjects`, and checks no signatures.

use crate::{
    Repository,
    archive::Archive,
    location::{Location, Prefix},
    s3::Variables,
};
use object_store::signer::Url;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

const PAGE_OBJECTS: usize = 1_000;

pub struct Request {
    pub method: String,
    /// The object's name. Empty in a request for a list.
    pub name: String,
    /// The prefix in a request for a list.
    pub prefix: Option<String>,
    /// The name after which a list begins.
    pub after: String,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

/// Returns the status and the content of the error, if the store refuses a request.
type Rule = Box<dyn FnMut(&Request) -> Option<(u16, String)> + Send>;

#[derive(Clone)]
pub struct Mock {
    endpoint: String,
    pub objects: Arc<Mutex<BTreeMap<String, Vec<u8>>>>,
    pub ignores_conditions: Arc<AtomicBool>,
    rule: Arc<Mutex<Rule>>,
}

impl Mock {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let mock = Self {
            endpoint,
            objects: Arc::default(),
            ignores_conditions: Arc::default(),
            rule: Arc::new(Mutex::new(Box::new(|_| None))),
        };
        let server = mock.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(server.clone().serve(BufReader::new(socket)));
            }
        });
        mock
    }

    pub fn refuse(&self, rule: impl FnMut(&Request) -> Option<(u16, String)> + Send + 'static) {
        *self.rule.lock() = Box::new(rule);
    }

    pub fn open(&self, location: &str, changes: &[(&str, &str)]) -> Repository {
        let (name, prefix, variables) = self.settings(location, changes);
        Repository::in_bucket(&name, prefix, &variables, None).unwrap()
    }

    pub fn archive(&self, location: &str) -> Archive {
        let (name, prefix, variables) = self.settings(location, &[]);
        Archive::in_bucket(&name, prefix, &variables).unwrap()
    }

    fn settings(&self, location: &str, changes: &[(&str, &str)]) -> (String, Prefix, Variables) {
        let Ok(Location::Bucket { name, prefix }) = Location::parse(location) else { panic!("{location}") };
        // A proxy that is never used, in place of the machine's.
        let direct = [("AWS_PROXY_URL", &*self.endpoint), ("AWS_PROXY_EXCLUDES", "127.0.0.1")];
        let changes = [&direct, changes].concat();
        (name, prefix, super::read(&self.endpoint, &changes).unwrap())
    }

    pub fn names(&self) -> Vec<String> {
        self.objects.lock().keys().cloned().collect()
    }

    async fn serve(self, mut socket: BufReader<TcpStream>) -> io::Result<()> {
        let request = read_request(&mut socket).await?;
        let range = request.headers.get("range").and_then(|range| {
            let (first, last) = range.strip_prefix("bytes=")?.split_once('-')?;
            Some((first.parse::<usize>().ok()?, last.parse::<usize>().ok()?))
        });
        let (status, body, header) = match (self.respond(request), range) {
            ((200, all), Some((first, last))) => (
                206,
                all[first..=last].to_vec(),
                format!("content-range: bytes {first}-{last}/{}\r\n", all.len()),
            ),
            ((status, body), _) => (status, body, String::new()),
        };
        let head = format!(
            "HTTP/1.1 {status} -\r\nconnection: close\r\n{header}etag: \"1\"\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        socket.write_all(&[head.as_bytes(), &body].concat()).await
    }

    fn respond(&self, request: Request) -> (u16, Vec<u8>) {
        let error = |status, content: &str| (status, format!("<Error>{content}</Error>").into_bytes());
        if let Some((status, content)) = self.rule.lock()(&request) {
            return error(status, &content);
        }
        let has_condition =
            request.headers.contains_key("if-none-match") && !self.ignores_conditions.load(Relaxed);
        let mut objects = self.objects.lock();
        match (request.method.as_str(), request.prefix) {
            ("GET", Some(prefix)) => {
                let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
                let found =
                    objects.iter().filter(|(name, _)| name.starts_with(&prefix) && **name > request.after);
                let mut page = String::new();
                for (index, (name, bytes)) in found.take(PAGE_OBJECTS).enumerate() {
                    page +=
                        &format!("<Contents><Key>{name}</Key><Size>{}</Size>{time}</Contents>", bytes.len());
                    if index + 1 == PAGE_OBJECTS {
                        page += &format!("<NextContinuationToken>{name}</NextContinuationToken>");
                    }
                }
                (200, format!("<ListBucketResult>{page}</ListBucketResult>").into_bytes())
            }
            ("GET", None) => match objects.get(&request.name) {
                Some(bytes) => (200, bytes.clone()),
                None => error(404, "<Code>NoSuchKey</Code>"),
            },
            ("PUT", _) if has_condition && objects.contains_key(&request.name) => {
                error(412, "<Code>PreconditionFailed</Code>")
            }
            ("PUT", _) => {
                objects.insert(request.name, request.body);
                (200, Vec::new())
            }
            ("DELETE", _) => {
                objects.remove(&request.name);
                (204, Vec::new())
            }
            _ => error(501, "<Code>NotImplemented</Code>"),
        }
    }
}

async fn read_request(socket: &mut BufReader<TcpStream>) -> io::Result<Request> {
    let mut head = String::new();
    while socket.read_line(&mut head).await? > "\r\n".len() {}
    let [method, target, ..] = head.split(' ').collect::<Vec<_>>()[..] else {
        return Err(io::ErrorKind::UnexpectedEof.into());
    };
    let headers = head.lines().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<_, _> = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    socket.read_exact(&mut body).await?;
    let url = Url::parse(&format!("http://127.0.0.1{target}")).unwrap();
    let name = object_store::path::Path::from_url_path(url.path().strip_prefix("/bucket").unwrap()).unwrap();
    let parameter = |wanted: &str| {
        url.query_pairs().find(|(name, _)| name == wanted).map(|(_, value)| value.into_owned())
    };
    let (prefix, after) = (
        parameter("prefix"),
        parameter("continuation-token").or(parameter("start-after")).unwrap_or_default(),
    );
    Ok(Request { method: method.to_owned(), name: name.into(), prefix, after, headers, body })
}
