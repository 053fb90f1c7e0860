//! The paths of the OpenAPI description, with their parameters and responses.

use super::schemas::{Schemas, comment, reference};
use crate::web::{
    JSON,
    failure::CODES,
    framing::EVENT_STREAM,
    media::Format,
    metadata::{CURSOR, DELAY_PARAMETER, KEY},
    methods::AgentMethod,
    query::MESSAGE,
};
use afdg_conditions::CONDITIONS_MAX;
use afdg_types::limits::{
    AGENT_KEY_BYTES_MAX, CURSOR_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, REJECTION_BYTES_MAX,
};
use afdg_types::marks;
use serde_json::{Map, Value, json};

/// No message can have such names.
const ERROR: &str = "afdg-error";
const SENT: &str = "afdg-sent";
const ATTACH: &str = "afdg-attach";
/// The tag of operations whose responses may never end.
const STREAMS: &str = "streams";
/// A handler's error can have any code, and so any of Connect's statuses.
const ERRORS: [(&str, &str); 15] = [
    ("400", "The request is invalid, or the agent refuses it"),
    ("401", "The token is missing or not valid"),
    ("403", "No rule allows the request, or its origin or host is not listed"),
    ("404", "The type, method, message or promise is not known"),
    ("405", "The path does not allow this HTTP method"),
    ("408", "The body was not received in time"),
    (
        "409",
        "The idempotency key or the promise was used otherwise, the turn was aborted, or the message has not ended",
    ),
    ("413", "The request is too large"),
    ("415", "The content type or its encoding is not supported"),
    ("429", "A limit is reached; see Retry-After"),
    ("499", "The message was cancelled"),
    ("500", "The handler or the grid has failed"),
    ("501", "The agent's program lacks the method"),
    ("503", "The agent is not available at the moment"),
    ("504", "The timeout is over; the message may still take effect"),
];

/// Returns the paths of one method.
pub(super) fn of_method(method: &AgentMethod, schemas: &mut Schemas) -> Map<String, Value> {
    let AgentMethod { agent_type, name, .. } = method;
    let (mut request, response) =
        (schemas.of_request(method.request.descriptor()), schemas.of_message(method.response.descriptor()));
    let key_field = method.key_field.and_then(|number| method.request.descriptor().get_field(number));
    if let Some(field) = &key_field {
        let key = object([(field.json_name(), text(AGENT_KEY_BYTES_MAX))]);
        request = json!({ "allOf": [request, { "required": [field.json_name()], "properties": key }] });
    }
    let path = format!("/{agent_type}/{name}");
    if method.is_streaming {
        let both = json!({ "get": described(method, events(method, &request, &response, schemas)), "post": described(method, connect_stream(method)) });
        return object([(path.as_str(), both)]);
    }
    let mut parameters = vec![parameter("header", "Idempotency-Key", text(IDEMPOTENCY_KEY_BYTES_MAX))];
    parameters.extend(key_parameter(method, "header"));
    let mut call = operation(method, "call", "Calls the agent and waits for its response", "200", &response);
    call["parameters"] = Value::from(parameters.clone());
    call["requestBody"] = json_body(&request);
    let delay = json!({ "type": "string", "pattern": "^[0-9]{1,9}(ms|s|m|h|d)$" });
    parameters.push(parameter("query", DELAY_PARAMETER, delay));
    let mut send = operation(method, "send", "Stores the message for the agent", "202", &reference(SENT));
    send["parameters"] = Value::from(parameters);
    send["requestBody"] = json_body(&request);
    let mut attach =
        operation(method, "attach", "Waits for the response to an earlier message", "200", &response);
    attach["requestBody"] = json_body(&reference(ATTACH));
    let post = |operation: Value| json!({ "post": operation });
    let mut call = post(call);
    if method.is_read_only {
        call["get"] = operation(
            method,
            "get",
            "Calls the read-only method with the request in the URL",
            "200",
            &response,
        );
        call["get"]["parameters"] = query_parameters(method, &request, schemas).into();
        call["get"]["security"] = security_with_query();
    }
    object([
        (path.as_str(), call),
        (format!("/send{path}").as_str(), post(send)),
        (format!("/attach{path}").as_str(), post(attach)),
    ])
}

/// Returns the path that searches the agents of a type.
pub(super) fn of_find(agent_type: &str) -> (String, Value) {
    let (string, page_size) =
        (json!({ "type": "string" }), json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX }));
    let conditions = json!({ "type": "array", "items": string, "minItems": 1, "maxItems": CONDITIONS_MAX });
    let request = json!({
        "type": "object",
        "required": ["conditions"],
        "additionalProperties": false,
        "properties": { "conditions": conditions, "keyPrefix": string, "pageSize": page_size, "pageToken": string },
    });
    let keys = json!({ "type": "array", "items": string });
    let page = json!({
        "type": "object",
        "required": ["keys", "nextPageToken", "isIndexed"],
        "properties": { "keys": keys, "nextPageToken": string, "isIndexed": { "type": "boolean" } },
    });
    let post = json!({
        "operationId": format!("find_{agent_type}"),
        "summary": "Returns a page of the keys whose agents meet conditions such as 'order.total >= 100'",
        "tags": [agent_type],
        "requestBody": json_body(&request),
        "responses": responses("200", content(JSON, &page)),
    });
    (format!("/find/{agent_type}"), json!({ "post": post }))
}

pub(super) fn of_promises() -> Map<String, Value> {
    let post = |id: &str, summary: &str, body: Value| {
        json!({ "post": {
            "operationId": id,
            "summary": summary,
            "tags": ["promises"],
            "security": security_with_query(),
            "parameters": [{ "in": "path", "name": "id", "required": true, "schema": { "type": "string" } }],
            "requestBody": json_body(&body),
            "responses": responses("200", content(JSON, &json!({ "type": "object" }))),
        }})
    };
    let reason = json!({ "type": "string", "maxLength": REJECTION_BYTES_MAX });
    object([
        (
            "/promises/{id}",
            post("complete_promise", "Completes a promise with the body as its value", json!({})),
        ),
        (
            "/promises/{id}/reject",
            post("reject_promise", "Rejects a promise with the body as its reason", reason),
        ),
    ])
}

/// Returns the schemas that belong to no agent type.
pub(super) fn own_schemas() -> Map<String, Value> {
    let string = json!({ "type": "string" });
    let metadata = json!({ "type": "object", "additionalProperties": string });
    let info = json!({ "type": "object", "properties": { "reason": string, "domain": string, "metadata": metadata } });
    let detail = json!({
        "type": "object",
        "required": ["type", "value"],
        "properties": { "type": string, "value": string, "debug": info },
    });
    let codes = CODES.map(|(name, _)| name);
    let error = json!({
        "type": "object",
        "required": ["code", "message", "details"],
        "properties": {
            "code": { "type": "string", "enum": codes },
            "message": string,
            "details": { "type": "array", "items": detail },
        },
    });
    let attach = json!({
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "key": text(AGENT_KEY_BYTES_MAX),
            "idempotencyKey": text(IDEMPOTENCY_KEY_BYTES_MAX),
            "messageId": string,
            "caller": string,
        },
        "oneOf": [{ "required": ["key", "idempotencyKey"] }, { "required": ["messageId"] }],
    });
    let sent = json!({ "type": "object", "required": ["messageId"], "properties": { "messageId": string } });
    object([(ERROR, error), (ATTACH, attach), (SENT, sent)])
}

/// Returns the response of each error status, by the status.
pub(super) fn error_responses() -> Map<String, Value> {
    let error = content(JSON, &reference(ERROR));
    object(
        ERRORS.map(|(status, description)| (status, json!({ "description": description, "content": error }))),
    )
}

/// Returns the parameters that describe a request in a URL.
fn query_parameters(method: &AgentMethod, request: &Value, schemas: &mut Schemas) -> Vec<Value> {
    let whole = json!({ "in": "query", "name": MESSAGE, "content": content(JSON, request) });
    let mut parameters = vec![whole];
    for field in method.request.descriptor().fields() {
        if field.kind().as_message().is_none()
            && field.json_name() != MESSAGE
            && field.number() != marks::FIELD
        {
            parameters.push(parameter("query", field.json_name(), schemas.of_field(&field)));
        }
    }
    parameters.extend(key_parameter(method, "query"));
    parameters
}

fn events(method: &AgentMethod, request: &Value, response: &Value, schemas: &mut Schemas) -> Value {
    let mut parameters = query_parameters(method, request, schemas);
    parameters.push(parameter("query", CURSOR, text(CURSOR_BYTES_MAX)));
    parameters.push(parameter("header", "Last-Event-ID", text(CURSOR_BYTES_MAX)));
    let mut stream = content(EVENT_STREAM, &json!({ "type": "string" }));
    stream[EVENT_STREAM]["x-data-schema"] = response.clone();
    let mut responses = responses("200", stream);
    responses["204"] = json!({ "description": "The stream has ended before" });
    json!({
        "operationId": format!("watch_{}.{}", method.agent_type, method.name),
        "summary": "Streams the responses as server-sent events",
        "description": "The request is either the parameter 'message', or one parameter per field. The id of an event \
            is its cursor. The stream ends with the event 'end', or 'failure' with an error, and then 'closed'.",
        "tags": [method.agent_type, STREAMS],
        "security": security_with_query(),
        "parameters": parameters,
        "responses": responses,
    })
}

fn connect_stream(method: &AgentMethod) -> Value {
    let envelopes =
        content(Format::Json.stream_media_type(), &json!({ "type": "string", "format": "binary" }));
    let mut parameters = vec![parameter("header", CURSOR, text(CURSOR_BYTES_MAX))];
    parameters.extend(key_parameter(method, "header"));
    json!({
        "operationId": format!("stream_{}.{}", method.agent_type, method.name),
        "summary": "Streams the responses in the envelopes of the Connect protocol",
        "tags": [method.agent_type, STREAMS],
        "parameters": parameters,
        "requestBody": { "required": true, "content": envelopes },
        "responses": responses("200", json!({ Format::Json.stream_media_type(): {} })),
    })
}

fn operation(method: &AgentMethod, verb: &str, summary: &str, status: &str, response: &Value) -> Value {
    let mut responses = responses(status, content(JSON, response));
    responses[status]["headers"] = json!({ "afdg-message-id": { "schema": { "type": "string" } } });
    described(
        method,
        json!({
            "operationId": format!("{verb}_{}.{}", method.agent_type, method.name),
            "summary": summary,
            "tags": [method.agent_type],
            "responses": responses,
        }),
    )
}

/// Puts the method's comment before the description of an operation.
fn described(method: &AgentMethod, mut operation: Value) -> Value {
    if let Some(own) = comment(&method.descriptor.parent_file(), method.descriptor.path()) {
        let general = operation["description"].as_str().unwrap_or_default();
        operation["description"] = format!("{own}\n\n{general}").trim_end().into();
    }
    operation
}

/// Returns the successful response, and all errors.
fn responses(status: &str, content: Value) -> Value {
    let error = |status: &str| json!({ "$ref": format!("#/components/responses/{status}") });
    let mut responses = object(ERRORS.map(|(status, _)| (status, error(status))));
    responses.insert(status.to_owned(), json!({ "description": "Success", "content": content }));
    Value::Object(responses)
}

/// Returns the parameter that names the agent, if the request has no field for it.
fn key_parameter(method: &AgentMethod, place: &str) -> Option<Value> {
    let required = json!({ "in": place, "name": KEY, "required": true, "schema": text(AGENT_KEY_BYTES_MAX) });
    method.key_field.is_none().then_some(required)
}

fn parameter(place: &str, name: &str, schema: Value) -> Value {
    json!({ "in": place, "name": name, "schema": schema })
}

fn security_with_query() -> Value {
    json!([{ "bearer": [] }, { "query": [] }, {}])
}

fn json_body(schema: &Value) -> Value {
    json!({ "required": true, "content": content(JSON, schema) })
}

fn content(media_type: &str, schema: &Value) -> Value {
    Value::Object(object([(media_type, json!({ "schema": schema }))]))
}

fn text(length_max: usize) -> Value {
    json!({ "type": "string", "minLength": 1, "maxLength": length_max })
}

fn object<const N: usize>(members: [(&str, Value); N]) -> Map<String, Value> {
    members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_every_code_is_described() {
        let described = error_responses();
        assert!(CODES.iter().all(|(_, status)| described.contains_key(&status.to_string())));
    }
}
