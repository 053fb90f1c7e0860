//! Generates the Rust code of one agent type: its trait, registration and callers.
//!
//! The code is placed in a separate module beside the package's messages. Messages can have any name, such as
//! `Result` or `Box`, and would otherwise shadow the standard library's types in this code and in the output
//! of `async_trait`.

use crate::{
    agents::{AgentType, Agents, Method, Stream},
    descriptors_file,
};
use heck::ToSnakeCase;
use prost_build::{Comments, Service, ServiceGenerator};
use std::{collections::BTreeMap, fmt::Write};

/// Precedes each generated item, so that the author's lint settings do not apply to generated code.
pub(crate) const ALLOW: &str = "#[allow(dead_code, unused_imports, missing_docs, clippy::all, clippy::pedantic, clippy::nursery, clippy::restriction)]";

pub(crate) struct AgentGenerator {
    agents: Agents,
}

impl AgentGenerator {
    pub(crate) fn new(agents: Agents) -> Self {
        Self { agents }
    }
}

impl ServiceGenerator for AgentGenerator {
    fn generate(&mut self, service: Service, out: &mut String) {
        let type_name = format!("{}.{}", service.package, service.proto_name);
        match self.agents.agent_type(&type_name) {
            Some(AgentType { methods, send_retry, reentrant, releases }) => {
                let agent = Agent {
                    service: &service,
                    type_name,
                    methods,
                    send_retry,
                    reentrant: *reentrant,
                    releases: *releases,
                };
                // Writing to a String can't fail.
                let _ = agent.write(out);
            }
            // prost-build expects some text for every package with a service.
            None => out.push_str("const _: () = ();\n"),
        }
    }
}

struct Agent<'a> {
    service: &'a Service,
    type_name: String,
    methods: &'a BTreeMap<String, Method>,
    send_retry: &'a [u32; 3],
    reentrant: bool,
    releases: bool,
}

impl Agent<'_> {
    fn write(&self, out: &mut String) -> std::fmt::Result {
        let (type_name, function) = (&self.type_name, self.function());
        writeln!(
            out,
            "{ALLOW}
             pub use self::afdg_{function}::*;
             /// The agent type `{type_name}`: its trait, its registration and its callers.
             {ALLOW}
             pub mod afdg_{function} {{"
        )?;
        self.write_trait(out)?;
        self.write_registration(out)?;
        self.write_handlers(out)?;
        self.write_callers(out)?;
        writeln!(out, "}}")
    }

    /// Returns the service's name in snake case.
    fn function(&self) -> String {
        self.service.name.trim_start_matches("r#").to_snake_case()
    }

    fn write_trait(&self, out: &mut String) -> std::fmt::Result {
        let name = &self.service.name;
        write_comments(out, &self.service.comments)?;
        writeln!(out, "{ALLOW}\n#[::afdg_agent::async_trait]")?;
        writeln!(out, "pub trait {name}Agent: Send + Sync + 'static {{")?;
        for method in &self.service.methods {
            write_comments(out, &method.comments)?;
            let (request, response) = (from_within(&method.input_type), from_within(&method.output_type));
            let (cursor, result) = match self.methods[&method.proto_name].stream {
                None => ("", response),
                Some(_) => {
                    (", cursor: Option<::afdg_agent::Cursor>", format!("::afdg_agent::Updates<{response}>"))
                }
            };
            writeln!(
                out,
                "async fn {}(&self, ctx: &mut ::afdg_agent::Context, request: {request}{cursor}) \
                 -> Result<{result}, ::afdg_agent::AgentError>;",
                method.name
            )?;
        }
        writeln!(out, "}}")
    }

    fn write_registration(&self, out: &mut String) -> std::fmt::Result {
        let (name, type_name) = (&self.service.name, &self.type_name);
        let function = self.function();
        let descriptors = descriptors_file(&self.service.package);
        writeln!(
            out,
            "/// The agent type `{type_name}` with these handlers, for a host to run.
             {ALLOW}
             pub fn {function}_agent(agent: impl {name}Agent) -> ::afdg_agent::AgentType {{
                 const DESCRIPTORS: &[u8] = include_bytes!(\"{descriptors}\");
                 let method = |name: &str, read_only, key_field, request: &str, response: &str| {{
                     ::afdg_agent::host::MethodDescription {{
                         name: name.to_owned(),
                         read_only,
                         key_field,
                         request: request.to_owned(),
                         response: response.to_owned(),
                     }}
                 }};
                 let description = ::afdg_agent::host::TypeDescription {{
                     name: {type_name:?}.to_owned(),
                     descriptors: ::afdg_agent::bytes::Bytes::from_static(DESCRIPTORS),
                     methods: vec!["
        )?;
        for method in &self.service.methods {
            let Method { read_only, key, request, response, .. } = &self.methods[&method.proto_name];
            let key = key.as_ref().map(|key| key.number);
            let proto_name = &method.proto_name;
            writeln!(out, "method({proto_name:?}, {read_only}, {key:?}, {request:?}, {response:?}),")?;
        }
        let [attempts, pause_min, pause_max] = self.send_retry;
        let releases = self.releases;
        let reentrancy = if self.reentrant { "CallChain" } else { "None" };
        writeln!(
            out,
            "        ],
                     send_retry: ::afdg_agent::host::SendRetry::new({attempts}, {pause_min}, {pause_max}),
                     reentrancy: ::afdg_agent::host::Reentrancy::{reentrancy},
                    version: 1,
                    is_eager: false,
                 }};
                 ::afdg_agent::AgentType::new(description, {name}Handlers(agent)).with_release_while_waiting({releases})
             }}"
        )
    }

    fn write_handlers(&self, out: &mut String) -> std::fmt::Result {
        let name = &self.service.name;
        writeln!(
            out,
            "{ALLOW}
             struct {name}Handlers<A>(A);
             {ALLOW}
             #[::afdg_agent::async_trait]
             impl<A: {name}Agent> ::afdg_agent::native::Handlers for {name}Handlers<A> {{
                 async fn handle(
                     &self,
                     context: &mut ::afdg_agent::Context,
                     method: &str,
                     request: ::afdg_agent::bytes::Bytes,
                 ) -> Result<::afdg_agent::native::Reply, ::afdg_agent::host::TurnFailure> {{
                     Ok(match method {{"
        )?;
        for method in &self.service.methods {
            let (proto_name, function) = (&method.proto_name, &method.name);
            let Method { request: message, stream, .. } = &self.methods[proto_name];
            let decode = format!("let request = ::afdg_agent::native::decode(request, {message:?})?;");
            match stream {
                None => writeln!(
                    out,
                    "{proto_name:?} => {{
                         {decode}
                         ::afdg_agent::native::encode(self.0.{function}(context, request).await)
                     }}"
                )?,
                Some(_) => writeln!(
                    out,
                    "{proto_name:?} => match ::afdg_agent::StreamRun::begin(method, &request) {{
                         Ok((run, request)) => {{
                             {decode}
                             let updates = self.0.{function}(context, request, run.cursor()).await;
                             run.finish(context, updates)?
                         }}
                         Err(refusal) => Err(refusal),
                     }},"
                )?,
            }
        }
        writeln!(
            out,
            "            other => return Err(
                             ::afdg_agent::host::TurnFailure::UnknownMethod(other.to_owned())
                         ),
                     }})
                 }}
             }}"
        )
    }

    fn write_callers(&self, out: &mut String) -> std::fmt::Result {
        let (name, type_name) = (&self.service.name, &self.type_name);
        writeln!(
            out,
            "/// Calls to agents of type `{type_name}`, for `ctx.call`. The key may be left out of requests.
             {ALLOW}
             pub struct {name}Calls;
             {ALLOW}
             impl {name}Calls {{"
        )?;
        for method in &self.service.methods {
            let (function, proto_name) = (&method.name, &method.proto_name);
            let (request, response) = (from_within(&method.input_type), from_within(&method.output_type));
            let Method { key, stream, .. } = &self.methods[proto_name];
            let constructor = match key {
                None => format!("new({type_name:?}, key, {proto_name:?}, &request)"),
                Some(key) => format!(
                    "keyed({type_name:?}, key, {proto_name:?}, request, |request| &mut request.{})",
                    field_name(&key.field)
                ),
            };
            let call = format!("::afdg_agent::Call::{constructor}");
            let (result, body) = match stream {
                None => ("Call", call),
                Some(stream) => ("StreamCall", stream_call(stream, &call, &response)),
            };
            write_comments(out, &method.comments)?;
            writeln!(
                out,
                "pub fn {function}(key: &str, request: {request}) -> ::afdg_agent::{result}<{response}> {{
                     {body}
                 }}"
            )?;
        }
        writeln!(out, "}}")
    }
}

/// Returns the body of a streaming method's caller. `call` is an expression that creates a `Call` from `request`.
fn stream_call(stream: &Stream, call: &str, response: &str) -> String {
    let mut body = format!("::afdg_agent::StreamCall::<{response}>::new({call})");
    if let Some(field) = stream.response_cursor.as_deref().map(field_name) {
        body = format!("{body}.with_cursor_field(|response| &mut response.{field})");
    }
    match stream.request_cursor.as_deref().map(field_name) {
        None => body,
        // The cursor leaves the request, so that `StreamCall::after` can also return to the beginning.
        Some(field) => format!(
            "let mut request = request;
             let cursor = ::core::mem::take(&mut request.{field});
             {body}.after(cursor)"
        ),
    }
}

/// Returns a message's path relative to the agent type's module. `path` is relative to the package's module,
/// one level above. Wrapper messages of protobuf are primitive Rust types.
fn from_within(path: &str) -> String {
    let is_wrapper = matches!(path, "()" | "bool" | "f32" | "f64" | "i32" | "i64" | "u32" | "u64");
    if is_wrapper || path.starts_with("::") || path.starts_with("crate::") {
        path.to_owned()
    } else {
        format!("super::{path}")
    }
}

fn write_comments(out: &mut String, comments: &Comments) -> std::fmt::Result {
    comments.append_with_indent(0, out);
    Ok(())
}

/// Returns the Rust name of a field, by the rules of prost-build.
fn field_name(field: &str) -> String {
    let name = field.to_snake_case();
    match name.as_str() {
        "as" | "break" | "const" | "continue" | "else" | "enum" | "false" | "fn" | "for" | "if" | "impl"
        | "in" | "let" | "loop" | "match" | "mod" | "move" | "mut" | "pub" | "ref" | "return" | "static"
        | "struct" | "trait" | "true" | "type" | "unsafe" | "use" | "where" | "while" | "dyn"
        | "abstract" | "become" | "box" | "do" | "final" | "macro" | "override" | "priv" | "typeof"
        | "unsized" | "virtual" | "yield" | "async" | "await" | "try" | "gen" => format!("r#{name}"),
        "_" | "super" | "self" | "extern" | "crate" => format!("{name}_"),
        _ if name.starts_with(|first: char| first.is_numeric()) => format!("_{name}"),
        _ => name,
    }
}
