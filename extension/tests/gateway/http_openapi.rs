//! The OpenAPI description of the HTTP port.

use super::http_client::{SOURCE, deploy, openapi, revoke, shop};
use afdg_test_waiting::until;
use serde_json::{Value, json};

fn paths(document: &Value) -> Vec<&str> {
    let mut paths: Vec<_> = document["paths"].as_object().unwrap().keys().map(String::as_str).collect();
    paths.sort_unstable();
    paths
}

fn assert_references_resolve(document: &Value) {
    for rest in document.to_string().split(r##""$ref":"#"##).skip(1) {
        let pointer = rest.split('"').next().unwrap();
        assert!(document.pointer(pointer).is_some_and(Value::is_object), "{pointer}");
    }
}

#[tokio::test]
async fn all_routes_and_messages_are_described() {
    let document = openapi(&shop().await).await;
    assert_references_resolve(&document);
    assert_eq!(
        paths(&document),
        [
            "/attach/shop.v1.Cart/Add",
            "/attach/shop.v1.Cart/Ping",
            "/find/shop.v1.Cart",
            "/promises/{id}",
            "/promises/{id}/reject",
            "/send/shop.v1.Cart/Add",
            "/send/shop.v1.Cart/Ping",
            "/shop.v1.Cart/Add",
            "/shop.v1.Cart/Ping",
            "/shop.v1.Cart/Watch",
        ]
    );
    let schemas = &document["components"]["schemas"];
    let fields = &schemas["shop.v1.Item"]["properties"];
    assert_eq!(fields["cents"]["type"], "string");
    assert_eq!(fields["parts"]["items"]["$ref"], "#/components/schemas/shop.v1.Item");
    assert_eq!(fields["counts"]["additionalProperties"]["type"], "integer");
    assert_eq!(fields["added"]["format"], "date-time");
    assert_eq!(schemas["shop.v1.Size"]["enum"], json!(["SMALL", "LARGE"]));
    assert_eq!(
        schemas["shop.v1.Item"]["dependentSchemas"]["card"]["not"]["anyOf"],
        json!([{ "required": ["cash"] }])
    );
    assert_eq!(document["paths"]["/shop.v1.Cart/Ping"]["post"]["parameters"][1]["name"], "afdg-key");
}

#[tokio::test]
async fn different_messages_with_one_name_are_kept_apart() {
    let grid = shop().await;
    let other = SOURCE.replace("service Cart", "service List").replace("int64 cents", "bool cents");
    deploy(&grid, &[("shop.v1.Cart", SOURCE), ("shop.v1.List", other.as_str())]);
    let has_both = async || Ok(paths(&openapi(&grid).await).contains(&"/shop.v1.List/Add"));
    until("both types are known", has_both).await.unwrap();
    let document = openapi(&grid).await;
    assert_references_resolve(&document);
    let schemas = &document["components"]["schemas"];
    assert_eq!(schemas["shop.v1.Item"]["properties"]["cents"]["type"], "string");
    assert_eq!(schemas["shop.v1.List-shop.v1.Item"]["properties"]["cents"]["type"], "boolean");
}

#[tokio::test]
async fn a_caller_without_permission_learns_of_no_type() {
    let grid = shop().await;
    revoke(&grid).await;
    assert!(!openapi(&grid).await.to_string().contains("shop.v1"));
}
