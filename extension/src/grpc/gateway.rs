//! Passes each request to the service that its path names. Refuses requests that are not gRPC, and adds
//! details to errors of the gRPC framework.

use crate::{
    access::{Access, Who},
    admin::{
        agents::AgentsAdmin, apps::AppsAdmin, backups::BackupsAdmin, cluster::ClusterAdmin,
        data::DataService, dead_letters::DeadLettersAdmin, indexes::IndexesService, limits::LimitsAdmin,
        messages::MessagesAdmin, schedules::SchedulesAdmin,
    },
    caller::Caller,
    config::{ADMIN_TIME_DEFAULT, ENVELOPE_BYTES_MAX},
    groups::GroupsAdmin,
    grpc::{
        agent_calls,
        encodings::{self, ACCEPT_ENCODING, ENCODINGS},
        grid::Grid,
        headers::GRPC_STATUS,
        health::HealthService,
        intake::{Intake, Received},
        outflow::Outflow,
        reflection::Reflection,
        status_text,
    },
    memory::{Account, Purpose, REQUEST_OVERHEAD_BYTES},
    request_rest,
    subscriptions::SubscriptionsService,
    topics::{TopicDirectory, TopicsService, Unread},
};
use afdg_catalog_client::TypeInfo;
use afdg_proto::{
    pb::{
        admin::{
            agents_server::AgentsServer, apps_server::AppsServer, backups_server::BackupsServer,
            cluster_server::ClusterServer, data_server::DataServer, dead_letters_server::DeadLettersServer,
            groups_server::GroupsServer, indexes_server::IndexesServer, limits_server::LimitsServer,
            messages_server::MessagesServer, schedules_server::SchedulesServer,
            subscriptions_server::SubscriptionsServer, topics_server::TopicsServer as TopicsAdminServer,
        },
        v1::{grid_server::GridServer, topics_server::TopicsServer},
    },
    status::{of_grid_error, without_details},
};
use afdg_types::{
    GridError, Reason, Remote,
    limits::{FRAME_BYTES_MAX, GRPC_MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX},
    topics::BATCH_BYTES_MAX,
};
use bytes::{Buf, Bytes};
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use http::{HeaderValue, Method, StatusCode, Version, header};
use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status, body::Body};
use tonic_reflection::pb::{
    v1::server_reflection_server::ServerReflectionServer as ReflectionV1,
    v1alpha::server_reflection_server::ServerReflectionServer as ReflectionV1Alpha,
};
use tower::Service;

/// Maximum message size of the built-in services: a request and the fields around it.
const ENVELOPED_BYTES_MAX: usize = MESSAGE_BYTES_MAX + ENVELOPE_BYTES_MAX;
/// Maximum size of a reflection request, which contains only names.
const REFLECTION_BYTES_MAX: usize = 64 * 1024;
/// The name of each built-in service begins with one of these.
const BUILT_IN_PREFIXES: [&str; 2] = ["afdg.", "grpc."];

/// Applies the size limits and the compression of all built-in services.
macro_rules! built_in {
    ($service:expr, $request_bytes_max:expr) => {{
        let service = $service
            .max_decoding_message_size($request_bytes_max)
            .max_encoding_message_size(GRPC_MESSAGE_BYTES_MAX);
        ENCODINGS
            .into_iter()
            .fold(service, |service, encoding| service.accept_compressed(encoding).send_compressed(encoding))
    }};
}
pub(crate) use built_in;

/// The services of one port. Cheap to clone, which hyper does for each request.
#[derive(Clone)]
pub(crate) struct Gateway(Arc<OfConnection>);

/// The services, and what the requests of one connection share.
struct OfConnection {
    health: HealthService,
    main: Arc<MainServices>,
    account: Arc<Account>,
    /// The client, as far as its connection proves who it is.
    who: Who,
    closing: Closing,
    unread: Unread,
}

/// Part of a request for a stream. Cancelled when the request's connection is about to be closed.
#[derive(Clone, Default)]
pub(crate) struct Closing(pub(crate) Arc<CancellationToken>);

/// All services except health.
struct MainServices {
    access: Arc<Access>,
    /// Calls agents, whose types are services too.
    caller: Caller,
    grid: GridServer<Grid>,
    topics: TopicsServer<TopicsService>,
    cluster: ClusterServer<ClusterAdmin>,
    agents: AgentsServer<AgentsAdmin>,
    apps: AppsServer<AppsAdmin>,
    dead_letters: DeadLettersServer<DeadLettersAdmin>,
    groups: GroupsServer<GroupsAdmin>,
    messages: MessagesServer<MessagesAdmin>,
    schedules: SchedulesServer<SchedulesAdmin>,
    backups: BackupsServer<BackupsAdmin>,
    topics_admin: TopicsAdminServer<TopicDirectory>,
    subscriptions: SubscriptionsServer<SubscriptionsService>,
    indexes: IndexesServer<IndexesService>,
    limits: LimitsServer<LimitsAdmin>,
    data: DataServer<DataService>,
    reflection_v1: ReflectionV1<Reflection>,
    reflection_v1alpha: ReflectionV1Alpha<Reflection>,
}

impl Gateway {
    pub(crate) fn new(
        caller: Caller,
        grid: Grid,
        cluster: ClusterAdmin,
        topics: TopicsService,
        health: HealthService,
        account: Arc<Account>,
    ) -> Self {
        let router = caller.router.clone();
        let access = Arc::clone(&caller.access);
        let reflection = Reflection::new(router.clone(), Arc::clone(&access));
        let letters = DeadLettersAdmin { catalog: cluster.catalog.clone(), router: router.clone() };
        let groups =
            GroupsAdmin::new(topics.directory.groups(), topics.directory.clone(), Arc::clone(&access));
        let schedules = SchedulesAdmin { catalog: cluster.catalog.clone(), router: router.clone() };
        let agents =
            AgentsAdmin { catalog: cluster.catalog.clone(), router: router.clone(), caller: caller.clone() };
        let messages = MessagesAdmin {
            catalog: cluster.catalog.clone(),
            router: router.clone(),
            caller: caller.clone(),
        };
        let apps = AppsAdmin {
            catalog: cluster.catalog.clone(),
            router: router.clone(),
            access: Arc::clone(&access),
        };
        let backups = BackupsAdmin { catalog: cluster.catalog.clone(), router: router.clone() };
        let subscriptions = SubscriptionsService::new(router.clone(), topics.directory.clone());
        let indexes = IndexesService::new(cluster.catalog.clone(), router.clone());
        let limits = LimitsAdmin { catalog: cluster.catalog.clone(), router: router.clone() };
        let data = DataService { caller: caller.clone() };
        let main = MainServices {
            access,
            caller,
            grid: built_in!(GridServer::new(grid), ENVELOPED_BYTES_MAX),
            cluster: built_in!(ClusterServer::new(cluster), ENVELOPED_BYTES_MAX),
            agents: built_in!(AgentsServer::new(agents), ENVELOPED_BYTES_MAX),
            apps: built_in!(AppsServer::new(apps), ENVELOPED_BYTES_MAX),
            dead_letters: built_in!(DeadLettersServer::new(letters), ENVELOPED_BYTES_MAX),
            groups: built_in!(GroupsServer::new(groups), ENVELOPED_BYTES_MAX),
            messages: built_in!(MessagesServer::new(messages), ENVELOPED_BYTES_MAX),
            schedules: built_in!(SchedulesServer::new(schedules), ENVELOPED_BYTES_MAX),
            // A row can be larger than the largest request, which it contains.
            backups: built_in!(BackupsServer::new(backups), FRAME_BYTES_MAX)
                .max_encoding_message_size(FRAME_BYTES_MAX),
            topics_admin: built_in!(TopicsAdminServer::new(topics.directory.clone()), ENVELOPED_BYTES_MAX),
            subscriptions: built_in!(SubscriptionsServer::new(subscriptions), ENVELOPED_BYTES_MAX),
            indexes: built_in!(IndexesServer::new(indexes), ENVELOPED_BYTES_MAX),
            limits: built_in!(LimitsServer::new(limits), ENVELOPED_BYTES_MAX),
            data: built_in!(DataServer::new(data), ENVELOPED_BYTES_MAX),
            topics: built_in!(TopicsServer::new(topics), BATCH_BYTES_MAX + ENVELOPE_BYTES_MAX),
            reflection_v1: built_in!(ReflectionV1::new(reflection.clone()), REFLECTION_BYTES_MAX),
            reflection_v1alpha: built_in!(ReflectionV1Alpha::new(reflection), REFLECTION_BYTES_MAX),
        };
        Self(Arc::new(OfConnection {
            health,
            main: Arc::new(main),
            account,
            who: Who::nobody(),
            closing: Closing::default(),
            unread: Unread::new(),
        }))
    }

    /// Returns the services for one connection.
    pub(crate) fn of_connection(
        &self,
        remote: &Remote,
        closing: &CancellationToken,
        account: Arc<Account>,
    ) -> Self {
        Self(Arc::new(OfConnection {
            health: self.0.health.clone(),
            main: Arc::clone(&self.0.main),
            account,
            who: Who::of_connection(remote),
            closing: Closing(Arc::new(closing.clone())),
            unread: Unread::new(),
        }))
    }

    /// Identifies the client that sends `headers`, as for a gRPC request. The caller has no origin yet.
    pub(crate) async fn caller_for(&self, headers: &http::HeaderMap) -> Result<Caller, Status> {
        let MainServices { access, caller, .. } = &*self.0.main;
        if !access.is_ready() || access.lacks_key(headers) {
            // Boxed, so that the future of the usual case stays small.
            let waiting = Box::pin(async move {
                let fetched = access.fetch_key(headers).await;
                access.ready().await.and(fetched)
            });
            waiting.await.map_err(|error| of_grid_error(&error))?;
        }
        let who = access.identify(&self.0.who, headers).map_err(|error| of_grid_error(&error))?;
        Ok(caller.for_client(who))
    }

    /// Returns the connection's account in the pool of its port.
    pub(crate) fn account(&self) -> &Arc<Account> {
        &self.0.account
    }

    /// Returns the client that sends `headers`, if it may use the console.
    pub(crate) async fn check_console(&self, headers: &http::HeaderMap) -> Result<Who, GridError> {
        let access = &self.0.main.access;
        access.ready().await?;
        access.fetch_key(headers).await?;
        let who = access.identify(&self.0.who, headers)?;
        access.check_console(&who).map(|()| who)
    }

    /// Returns an agent type, if the client that sends `headers` may know it.
    pub(crate) async fn agent_type(
        &self,
        headers: &http::HeaderMap,
        name: &str,
    ) -> Result<Arc<TypeInfo>, Status> {
        let MainServices { access, caller, .. } = &*self.0.main;
        let found = async {
            access.ready().await?;
            access.check_type(&access.identify(&self.0.who, headers)?, name)?;
            caller.router.agent_type(name, Instant::now() + ADMIN_TIME_DEFAULT).await
        };
        found.await.map_err(|error| of_grid_error(&error))
    }
}

impl OfConnection {
    /// Serves a gRPC request within the limits of memory and time.
    fn serve<B>(self: &Arc<Self>, mut request: http::Request<B>) -> Responding
    where
        B: http_body::Body + Send + Unpin + 'static,
        B::Data: Buf,
        B::Error: Into<tonic::codegen::StdError>,
    {
        encodings::choose_for_answer(request.headers_mut());
        // Needs no permission, so strangers could fill the pool with it. Its messages are small.
        if service_and_method(&request).0 == "grpc.health.v1.Health" {
            let request = request.map(|body| Body::new(Intake::of_message(body, None, Received::default())));
            return Responding::uncounted(self.health.clone().call(request));
        }
        if request.uri().path().ends_with("afdg.v1.Topics/Read") {
            request.extensions_mut().insert(self.unread.clone());
        }
        let access = &self.main.access;
        if access.is_ready() && !access.lacks_key(request.headers()) {
            return self.serve_identified(request);
        }
        // The request waits before its client is known, so it counts for the connection's own identity.
        let waiting = self.account.of(Some(&self.who.name_or_address()));
        let Some(reservation) = waiting.reserve(Purpose::Running, REQUEST_OVERHEAD_BYTES) else {
            return Responding::refusal(&waiting.full());
        };
        let this = Arc::clone(self);
        Responding::uncounted(Box::pin(async move {
            let fetched = this.main.access.fetch_key(request.headers()).await;
            let ready = this.main.access.ready().await.and(fetched);
            drop(reservation);
            ready.map_or_else(|error| Responding::refusal(&error), |()| this.serve_identified(request)).await
        }))
    }

    /// Passes the request to the service that its path names, if the client may call it.
    fn serve_identified<B>(&self, mut request: http::Request<B>) -> Responding
    where
        B: http_body::Body + Send + Unpin + 'static,
        B::Data: Buf,
        B::Error: Into<tonic::codegen::StdError>,
    {
        let (access, (service, method)) = (&self.main.access, service_and_method(&request));
        let identified = access.identify(&self.who, request.headers());
        let who = match identified.and_then(|who| access.check_service(&who, service, method).map(|()| who)) {
            Ok(who) => who,
            Err(error) => return Responding::refusal(&error),
        };
        let (account, is_for_outsider) = (self.account.of(who.holder()), who.is_outsider());
        let (request, received) = if is_stream(request.uri().path()) {
            request.extensions_mut().insert(self.closing.clone());
            let reservation = account.reservation(Purpose::ReceivingStream);
            (request.map(|body| Body::new(Intake::of_stream(body, reservation))), None)
        } else if let Some(reservation) = account.reserve(Purpose::Receiving, REQUEST_OVERHEAD_BYTES) {
            let received = Received::default();
            let intake = |body| Body::new(Intake::of_message(body, Some(reservation), Arc::clone(&received)));
            (request.map(intake), Some(received))
        } else {
            return Responding::refusal(&account.full());
        };
        let answer = self.main.call(who, &self.closing, &account, request);
        Responding { answer, account: Some(account), received, is_for_outsider }
    }
}

/// Splits the path `/SERVICE/METHOD` of a request.
fn service_and_method<B>(request: &http::Request<B>) -> (&str, &str) {
    let path = request.uri().path().trim_start_matches('/');
    path.split_once('/').unwrap_or((path, ""))
}

impl MainServices {
    /// Every name other than those of the built-in services is taken as an agent type.
    fn call(
        &self,
        who: Who,
        closing: &Closing,
        account: &Arc<Account>,
        mut request: http::Request<Body>,
    ) -> Answer {
        let path = request.uri().path().trim_start_matches('/');
        // Most requests end here, without the allocations for the request's extensions.
        if !BUILT_IN_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
            return self.call_agent(who, closing, request);
        }
        let service = service_and_method(&request).0.to_owned();
        request.extensions_mut().insert(who.clone());
        request.extensions_mut().insert(Arc::clone(account));
        match service.as_str() {
            "afdg.v1.Grid" => self.grid.clone().call(request),
            "afdg.v1.Topics" => self.topics.clone().call(request).and_then(Unread::encode).boxed(),
            "afdg.admin.v1.Cluster" => self.cluster.clone().call(request),
            "afdg.admin.v1.Agents" => self.agents.clone().call(request),
            "afdg.admin.v1.Apps" => self.apps.clone().call(request),
            "afdg.admin.v1.DeadLetters" => self.dead_letters.clone().call(request),
            "afdg.admin.v1.Groups" => self.groups.clone().call(request),
            "afdg.admin.v1.Messages" => self.messages.clone().call(request),
            "afdg.admin.v1.Schedules" => self.schedules.clone().call(request),
            "afdg.admin.v1.Backups" => self.backups.clone().call(request),
            "afdg.admin.v1.Topics" => self.topics_admin.clone().call(request),
            "afdg.admin.v1.Subscriptions" => self.subscriptions.clone().call(request),
            "afdg.admin.v1.Indexes" => self.indexes.clone().call(request),
            "afdg.admin.v1.Limits" => self.limits.clone().call(request),
            "afdg.admin.v1.Data" => self.data.clone().call(request),
            "grpc.reflection.v1.ServerReflection" => self.reflection_v1.clone().call(request),
            "grpc.reflection.v1alpha.ServerReflection" => self.reflection_v1alpha.clone().call(request),
            _ => self.call_agent(who, closing, request),
        }
    }

    fn call_agent(&self, who: Who, closing: &Closing, request: http::Request<Body>) -> Answer {
        agent_calls::serve(self.caller.for_client(who), closing.clone(), request)
    }
}

/// Returns the account of the connection on which a request for a built-in service has arrived.
pub(crate) fn account_of<T>(request: &tonic::Request<T>) -> Result<Arc<Account>, Status> {
    let missing = || of_grid_error(&GridError::new(Reason::Internal, "the request has no connection"));
    request.extensions().get().cloned().ok_or_else(missing)
}

fn is_stream(path: &str) -> bool {
    path == "/afdg.v1.Grid/Pipe" || path.starts_with("/grpc.reflection.")
}

pub(crate) type Answer = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

/// A request in progress. It counts against the pool until its response does.
pub(crate) struct Responding {
    answer: Answer,
    /// `None` if the response is not counted.
    account: Option<Arc<Account>>,
    received: Option<Received>,
    is_for_outsider: bool,
}

impl Responding {
    fn uncounted(answer: Answer) -> Self {
        Self { answer, account: None, received: None, is_for_outsider: false }
    }

    fn refusal(error: &GridError) -> Self {
        Self::uncounted(std::future::ready(Ok(of_grid_error(error).into_http())).boxed())
    }
}

impl Future for Responding {
    type Output = Result<http::Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut response = explained(ready!(self.answer.poll_unpin(cx))?);
        let is_for_outsider = self.is_for_outsider;
        status_text::finish(response.headers_mut(), is_for_outsider);
        self.received = None;
        Poll::Ready(Ok(match self.account.take() {
            Some(account) => response.map(|body| Outflow::wrap(body, account, is_for_outsider)),
            None => response,
        }))
    }
}

impl<B> Service<http::Request<B>> for Gateway
where
    B: http_body::Body + Send + Unpin + 'static,
    B::Data: Buf,
    B::Error: Into<tonic::codegen::StdError>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Responding;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let Some(answer) = not_grpc(request.version(), request.method(), request.headers()) else {
            return self.0.serve(request);
        };
        request_rest::discard(request.into_body());
        Responding::uncounted(std::future::ready(Ok(answer)).boxed())
    }
}

/// Returns a readable HTTP response if the request is not gRPC, for example because it comes from a browser.
fn not_grpc(version: Version, method: &Method, headers: &http::HeaderMap) -> Option<http::Response<Body>> {
    let content_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let (status, what) = if version < Version::HTTP_2 {
        (StatusCode::HTTP_VERSION_NOT_SUPPORTED, "This request came over HTTP/1.")
    } else if *method != Method::POST {
        (StatusCode::METHOD_NOT_ALLOWED, "A gRPC call is a POST.")
    } else if !is_grpc(content_type) {
        (StatusCode::UNSUPPORTED_MEDIA_TYPE, "A gRPC call has the content type application/grpc.")
    } else {
        return None;
    };
    let text = format!(
        "{what} This is an AFDG extension: it speaks gRPC over HTTP/2. \
         Call agents with a gRPC client; server reflection tells which there are.\n"
    );
    let mut response = http::Response::new(Body::new(OneChunk(Some(Bytes::from(text)))));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(header::ALLOW, HeaderValue::from_static("POST"));
    }
    Some(response)
}

/// Returns `true` for `application/grpc`, optionally followed by `+proto` or parameters.
fn is_grpc(content_type: &[u8]) -> bool {
    let Some(suffix) = content_type.strip_prefix(b"application/grpc") else { return false };
    let parameters = suffix.strip_prefix(b"+proto").unwrap_or(suffix);
    matches!(parameters.first(), None | Some(b';' | b' '))
}

struct OneChunk(Option<Bytes>);

impl http_body::Body for OneChunk {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.take().map(|chunk| Ok(http_body::Frame::data(chunk))))
    }
}

/// Adds details to an error that the framework returned because it could not read the request.
fn explained(response: http::Response<Body>) -> http::Response<Body> {
    let is_error = response.headers().get(GRPC_STATUS).is_some_and(|code| code != "0");
    if !is_error || response.headers().contains_key("grpc-status-details-bin") {
        return response;
    }
    let Some(status) = Status::from_header_map(response.headers()) else { return response };
    let Some(encodings) = response.headers().get(ACCEPT_ENCODING) else { return explain(status).into_http() };
    // The request has an unsupported encoding. Keep the header with the supported ones. The text repeats
    // input of the client, so its length must be limited.
    let mut explained = without_details(status.code(), status.message()).into_http();
    explained.headers_mut().insert(ACCEPT_ENCODING, encodings.clone());
    explained
}

/// Adds details to a status without any. AFDG's own errors have details, so such a status comes from the
/// framework, which could not read the request.
pub(crate) fn explain(status: Status) -> Status {
    if !status.details().is_empty() {
        return status;
    }
    let message = status.message();
    match status.code() {
        Code::OutOfRange | Code::ResourceExhausted => of_grid_error(
            &GridError::new(Reason::MessageTooLarge, format!("the message is too large: {message}"))
                .with("bytes_max", MESSAGE_BYTES_MAX),
        ),
        Code::Internal => of_grid_error(
            &GridError::new(Reason::RequestMalformed, format!("the request can't be read: {message}"))
                .with("field", "request"),
        ),
        Code::Unimplemented if message.is_empty() => of_grid_error(
            &GridError::new(Reason::UnknownMethod, "the service has no such method")
                .with("resource_type", "method"),
        ),
        _ => status,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::status::to_call_error;
    use afdg_types::CallError;

    #[test]
    fn only_grpc_over_http2_passes() {
        let of = |version, method, content_type: &str| {
            let mut headers = http::HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, content_type.parse().unwrap());
            not_grpc(version, &method, &headers).map(|response| response.status().as_u16())
        };
        for good in ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"] {
            assert_eq!(of(Version::HTTP_2, Method::POST, good), None, "{good}");
        }
        for bad in ["", "application/json", "application/grpc+json", "application/grpc-web"] {
            assert_eq!(of(Version::HTTP_2, Method::POST, bad), Some(415), "{bad}");
        }
        assert_eq!(of(Version::HTTP_2, Method::GET, "application/grpc"), Some(405));
        assert_eq!(of(Version::HTTP_11, Method::POST, "application/grpc"), Some(505));
    }

    #[test]
    fn the_frameworks_errors_get_our_reasons() {
        let reason = |status| match to_call_error(&explained(Status::into_http(status)).into_status()) {
            CallError::Grid(error) => error.reason,
            CallError::Agent(error) => panic!("{error:?}"),
        };
        assert_eq!(reason(Status::out_of_range("length too large")), Reason::MessageTooLarge);
        assert_eq!(reason(Status::internal("Unexpected EOF")), Reason::RequestMalformed);
        assert_eq!(reason(Status::unimplemented("")), Reason::UnknownMethod);
        let own = of_grid_error(&GridError::new(Reason::Internal, "a defect"));
        assert_eq!(reason(own), Reason::Internal);
    }

    trait IntoStatus {
        fn into_status(self) -> Status;
    }

    impl IntoStatus for http::Response<Body> {
        fn into_status(self) -> Status {
            Status::from_header_map(self.headers()).unwrap()
        }
    }
}
