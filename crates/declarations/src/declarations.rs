//! All declarations of one agent type.

use crate::{
    DeclarationError, HttpRoute, Subscriber,
    options::{self, Method, TopicOptions},
    subscriber::SubscribingMethod,
};
use afdg_types::{
    indexes::TYPE_INDEXES_MAX,
    limits::EXPIRE_AFTER_MS_MIN,
    parse_duration_ms,
    topics::{TOPIC_PARTITIONS_MAX, check_topic_name},
};
use prost_reflect::DescriptorPool;
use std::collections::{BTreeMap, BTreeSet};

/// The value of `retain` that sets no limit.
const FOREVER: &str = "forever";

/// The topics, indexes, subscriptions and expiry of one agent type.
#[derive(Clone, Debug, Default)]
pub struct Declarations {
    pub topics: Vec<DeclaredTopic>,
    /// Paths such as `order.status`. Their syntax is not checked here.
    pub indexes: Vec<String>,
    /// One for each topic, ordered by its name.
    pub subscribers: Vec<Subscriber>,
    /// The time without changes after which an agent is deleted.
    pub expire_after_ms: Option<u64>,
}

/// A topic that the grid creates for an agent type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredTopic {
    pub name: String,
    /// 0 means the default.
    pub partitions: u32,
    pub compact: bool,
    /// `None` means the default, and `Some(0)` forever.
    pub retain_ms: Option<u64>,
}

impl Declarations {
    /// Reads the declarations of a type from its encoded `FileDescriptorSet`.
    ///
    /// The result is empty if the set lacks the type. Only a type with subscriptions needs a descriptor pool, which takes
    /// milliseconds to build.
    pub fn of(agent_type: &str, descriptors: &[u8]) -> Result<Self, DeclarationError> {
        let Some(service) = options::find_service(agent_type, descriptors) else {
            return Ok(Self::default());
        };
        let options = service.options.and_then(|options| options.agent).unwrap_or_default();
        let invalid = |problem: String| DeclarationError::new(agent_type, problem);
        check_indexes(&options.indexes).map_err(invalid)?;
        http_routes(&service.methods).map_err(invalid)?;
        if let Some(stream) =
            service.methods.iter().find(|method| method.server_streaming && is_transaction(method))
        {
            let why = "a stream follows only its own agent; remove the option, or return one response";
            return Err(invalid(format!("declares the stream {} as a transaction, but {why}", stream.name)));
        }
        Ok(Self {
            topics: topics(options.topics).map_err(invalid)?,
            indexes: options.indexes,
            expire_after_ms: expiry(&options.expire_after).map_err(invalid)?,
            subscribers: subscribers(agent_type, descriptors, service.methods)?,
        })
    }

    /// Returns the type's HTTP methods, by name. It is empty if [`Declarations::of`] would refuse any of them.
    pub fn http_routes(agent_type: &str, descriptors: &[u8]) -> BTreeMap<String, HttpRoute> {
        let service = options::find_service(agent_type, descriptors);
        service.and_then(|service| http_routes(&service.methods).ok()).unwrap_or_default()
    }

    /// Returns the names of the type's methods with the option `(afdg.transaction)`.
    pub fn transactions(agent_type: &str, descriptors: &[u8]) -> BTreeSet<String> {
        let methods =
            options::find_service(agent_type, descriptors).into_iter().flat_map(|service| service.methods);
        methods.filter(is_transaction).map(|method| method.name).collect()
    }

    /// Returns the names of the methods that only an access rule with their name covers: internal, subscribing and HTTP
    /// methods. Their handlers trust the request to come from an agent, a topic or a route.
    pub fn restricted_methods(agent_type: &str, descriptors: &[u8]) -> BTreeSet<String> {
        let methods =
            options::find_service(agent_type, descriptors).into_iter().flat_map(|service| service.methods);
        methods.filter(is_restricted).map(|method| method.name).collect()
    }

    /// Returns the type's subscriber of a topic.
    pub fn subscriber(&self, topic: &str) -> Option<&Subscriber> {
        self.subscribers.iter().find(|subscriber| subscriber.topic() == topic)
    }
}

fn is_transaction(method: &Method) -> bool {
    method.options.as_ref().is_some_and(|options| options.transaction)
}

fn is_restricted(method: &Method) -> bool {
    let options = method.options.as_ref();
    options.is_some_and(|options| {
        options.internal_method || options.subscribe.is_some() || options.http.is_some()
    })
}

fn http_routes(methods: &[Method]) -> Result<BTreeMap<String, HttpRoute>, String> {
    let mut routes = BTreeMap::new();
    for method in methods {
        let route = HttpRoute::of(method)
            .map_err(|problem| format!("has the HTTP method {}, which {problem}", method.name))?;
        routes.extend(route.map(|route| (method.name.clone(), route)));
    }
    Ok(routes)
}

fn expiry(text: &str) -> Result<Option<u64>, String> {
    match parse_duration_ms(text) {
        None if text.is_empty() => Ok(None),
        Some(time_ms @ EXPIRE_AFTER_MS_MIN..) => Ok(Some(time_ms)),
        _ => Err(format!(
            "declares expire_after: {text:?}; write a duration of at least a second, such as \"90m\" or \"30d\", or \
             remove the option"
        )),
    }
}

fn check_indexes(indexes: &[String]) -> Result<(), String> {
    if indexes.len() > TYPE_INDEXES_MAX {
        return Err(format!("declares {} indexes; keep at most {TYPE_INDEXES_MAX}", indexes.len()));
    }
    for (position, path) in indexes.iter().enumerate() {
        if path.trim().is_empty() {
            return Err(
                "declares an empty index; name an entity and its fields, such as \"order.status\"".into()
            );
        }
        if indexes[..position].contains(path) {
            return Err(format!("declares the index {path:?} twice; remove one"));
        }
    }
    Ok(())
}

fn topics(declared: Vec<TopicOptions>) -> Result<Vec<DeclaredTopic>, String> {
    let mut topics: Vec<DeclaredTopic> = Vec::new();
    for TopicOptions { name, partitions, compact, retain } in declared {
        let invalid = |problem: &str| format!("declares the topic {name:?}{problem}");
        check_topic_name(&name).map_err(|error| invalid(&format!(": {}", error.message)))?;
        if topics.iter().any(|known| known.name == name) {
            return Err(invalid(" twice; remove one"));
        }
        if partitions > TOPIC_PARTITIONS_MAX {
            return Err(invalid(&format!(
                " with {partitions} partitions; use at most {TOPIC_PARTITIONS_MAX}"
            )));
        }
        let retain_ms = match (retain.as_str(), parse_duration_ms(&retain)) {
            ("", _) => None,
            (FOREVER, _) => Some(0),
            (_, None | Some(0)) => {
                let fix = format!("write a positive duration such as \"12h\" or \"30d\", or {FOREVER:?}");
                return Err(invalid(&format!(" with retain: {retain:?}; {fix}")));
            }
            _ if compact => {
                return Err(invalid(
                    " with compact and retain, but a compacted topic ignores retain; remove one",
                ));
            }
            (_, retain_ms) => retain_ms,
        };
        topics.push(DeclaredTopic { name, partitions, compact, retain_ms });
    }
    Ok(topics)
}

fn subscribers(
    agent_type: &str,
    descriptors: &[u8],
    methods: Vec<Method>,
) -> Result<Vec<Subscriber>, DeclarationError> {
    let mut by_topic: BTreeMap<String, Vec<SubscribingMethod>> = BTreeMap::new();
    for method in methods.into_iter().filter_map(SubscribingMethod::of) {
        by_topic.entry(method.topic().to_owned()).or_default().push(method);
    }
    if by_topic.is_empty() {
        return Ok(Vec::new());
    }
    let pool = DescriptorPool::decode(descriptors).map_err(|error| {
        DeclarationError::new(agent_type, format!("has invalid descriptors: {error}; include all imports"))
    })?;
    by_topic.into_iter().map(|(topic, methods)| Subscriber::new(agent_type, topic, &methods, &pool)).collect()
}
