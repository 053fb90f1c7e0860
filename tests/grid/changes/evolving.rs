//! The changes of docs/agents/migrations.md, on data that an earlier version has stored.

use crate::changes::{
    club::{Description, MemberAgent, MigrateRequest, member_agent},
    connect, deploy, program,
};
use afdg_agent::{AgentError, AgentType, Context, async_trait};
use afdg_proto::pb::{
    admin::{InspectTypeRequest, agents_client::AgentsClient},
    v1::{ScatterRequest, grid_client::GridClient},
};
use afdg_region_node::type_check::check;
use afdg_tests::client::Client;
use anyhow::Result;
use serde::{Deserialize, Serialize};

const TYPE: &str = "club.v1.Member";

struct FirstMember;

#[async_trait]
impl MemberAgent for FirstMember {
    async fn migrate(&self, ctx: &mut Context, request: MigrateRequest) -> Result<Description, AgentError> {
        ctx.entity("profile").set_value(&serde_json::json!({"name": request.member})).await?;
        ctx.entity("email").set_value("a@example.org").await?;
        ctx.entity("fee").set_value(&500).await?;
        Ok(Description::default())
    }
}

#[derive(Serialize, Deserialize)]
struct Profile {
    name: String,
    #[serde(default)]
    language: String,
}

async fn read_contact(ctx: &mut Context) -> Result<Option<String>, AgentError> {
    match ctx.entity("contact").value().await? {
        Some(contact) => Ok(Some(contact)),
        None => ctx.entity("email").value().await,
    }
}

async fn write_contact(ctx: &mut Context, contact: &str) -> Result<(), AgentError> {
    ctx.entity("contact").set_value(contact).await?;
    ctx.entity("email").clear().await
}

#[derive(Serialize, Deserialize)]
#[serde(from = "StoredFee")]
struct Fee {
    cents: i64,
    currency: String,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum StoredFee {
    Old(i64),
    New { cents: i64, currency: String },
}

impl From<StoredFee> for Fee {
    fn from(stored: StoredFee) -> Self {
        match stored {
            StoredFee::Old(cents) => Self { cents, currency: "EUR".to_owned() },
            StoredFee::New { cents, currency } => Self { cents, currency },
        }
    }
}

async fn migrate(ctx: &mut Context) -> Result<(), AgentError> {
    if let Some(contact) = read_contact(ctx).await? {
        write_contact(ctx, &contact).await?;
    }
    if let Some(fee) = ctx.entity("fee").value::<Fee>().await? {
        ctx.entity("fee").set_value(&fee).await?;
    }
    Ok(())
}

struct Member;

#[async_trait]
impl MemberAgent for Member {
    async fn migrate(&self, ctx: &mut Context, _: MigrateRequest) -> Result<Description, AgentError> {
        migrate(ctx).await?;
        let profile: Option<Profile> = ctx.entity("profile").value().await?;
        let fee: Option<Fee> = ctx.entity("fee").value().await?;
        Ok(Description { text: serde_json::json!([profile, read_contact(ctx).await?, fee]).to_string() })
    }
}

fn second() -> AgentType {
    member_agent(Member)
        .with_version(2)
        .with_entity::<Profile>("profile")
        .with_entity::<Fee>("fee")
        .with_entity::<String>("contact")
        .with_entity::<String>("email")
}

/// Declares only the new forms.
fn third() -> AgentType {
    member_agent(Member)
        .with_version(3)
        .with_entity::<Profile>("profile")
        .with_entity::<serde_json::Map<_, _>>("fee")
        .with_entity::<String>("contact")
}

async fn errors(client: &Client, new: AgentType) -> Result<usize> {
    let request = InspectTypeRequest { r#type: TYPE.to_owned(), agents: 0 };
    let grid = AgentsClient::new(client.channel()).inspect_type(request).await?.into_inner();
    let report = check(program([new]).as_ref(), &grid.r#type.unwrap_or_default(), &grid.items);
    assert_eq!(report.items_checked, 3 * 20);
    Ok(report.errors.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn data_is_migrated_lazily_and_with_a_scatter() -> Result<()> {
    let (mut grid, _folder) = afdg_tests::grid(|options| {
        options.agents = program([member_agent(FirstMember)]);
        (options.size.catalogs, options.size.nodes) = (Some(1), Some(1));
    })
    .await?;
    let client = connect(&grid).await?;
    let call = |number: u32| {
        client
            .call::<_, Description>("/club.v1.Member/Migrate", MigrateRequest { member: number.to_string() })
    };
    for number in 0..20 {
        call(number).await?;
        // The sample has to skip these agents.
        crate::changes::payment::open(&client, &number.to_string()).await?;
    }
    assert_eq!(errors(&client, second()).await?, 0);
    deploy(&mut grid, &["node-1"], &program([second()])).await?;
    assert_eq!(
        call(7).await?.text,
        r#"[{"language":"","name":"7"},"a@example.org",{"cents":500,"currency":"EUR"}]"#
    );

    assert_eq!(errors(&client, third()).await?, 2);
    let all = ScatterRequest { r#type: TYPE.to_owned(), method: "Migrate".to_owned(), ..Default::default() };
    let mut results = GridClient::new(client.channel()).scatter(all).await?.into_inner();
    while results.message().await?.is_some() {}
    assert_eq!(errors(&client, third()).await?, 0);
    grid.stop().await;
    Ok(())
}

#[test]
fn the_page_shows_the_tested_code() {
    let compact = |code: &str| code.split_whitespace().collect::<String>();
    let page = include_str!("../../../docs/agents/migrations.md");
    // The page's other blocks are files of `examples/manual`.
    let block = page.rsplit("```rust").next().and_then(|rest| rest.split("```").next()).unwrap_or_default();
    assert!(
        block.contains("StoredFee") && compact(include_str!("evolving.rs")).contains(&compact(block)),
        "{block}"
    );
}
