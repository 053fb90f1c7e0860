//! Access rules for the API of messages, rules with `{subject}`, and streams that depend on their caller.

use super::{
    HOUR_MS,
    api::{Api, Sent, refusal, summary},
    flow::{Flow, RELEASING, program},
    outside::Outside,
    script::Step::*,
    size,
};
use afdg_extension::token_line;
use afdg_proto::pb::admin::{
    GetSeriesRequest, GetSeriesResponse, ListLogLinesRequest, ListLogLinesResponse, ListMessagesRequest,
    Rule, rule::Permission,
};
use afdg_tests::until;
use anyhow::Result;
use tonic::{Code, Status};

/// Each identity, whose token is its name, with the requests about a message of `ann` that it may make.
const ALLOWED: [(&str, &str); 4] = [
    ("admin", "list-all list find describe retry logs series"),
    ("observer", "list-all list find describe logs series"),
    ("ann", "list describe"),
    ("bob", ""),
];

/// Returns the rule that gives each token the agent with its name.
pub fn own_agent_rule() -> Rule {
    let agents = format!("{RELEASING}/{{subject}}");
    Rule { agents, has_subject: true, ..rule("token:*", Permission::Call) }
}

pub fn rule(who: &str, allows: Permission) -> Rule {
    Rule { who: who.to_owned(), allows: allows.into(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_see_only_their_own_messages_and_pages() -> Result<()> {
    let (folder, outside) = (tempfile::tempdir()?, Outside::default());
    let (tokens, program) = (folder.path().join("tokens"), program(&outside)?);
    std::fs::write(&tokens, ALLOWED.map(|(name, _)| token_line(name, name)).join("\n"))?;
    let (grid, _data) = afdg_tests::grid(|options| {
        (options.agents, options.size) = (program, size(1, 1));
        options.tokens.tokens = Some(tokens);
    })
    .await?;
    let api_of = |name| Api::new(&grid.endpoint(), outside.clone(), Some(name));
    let (admin, ann, bob) = (api_of("admin")?, api_of("ann")?, api_of("bob")?);
    let (own, shared) = (Flow::releasing("ann"), Flow::releasing("shared"));
    let last = Rule { agents: shared.name(), ..rule("token:*", Permission::Call) };
    admin.add_rule(rule("token:admin", Permission::Administer)).await?;
    for added in [rule("token:observer", Permission::Observe), own_agent_rule(), last] {
        admin.add_rule(added).await?;
    }
    until("the extension has all rules", async || {
        Ok(bob.notes(&own).await.is_err() && bob.notes(&shared).await.is_ok())
    })
    .await?;

    let sent = ann.send(&own, &[Send(shared.clone(), Vec::new()), WaitFor("go", HOUR_MS)]).await?;
    admin.until_waiting(&sent, "promise go").await?;
    for (name, expected) in ALLOWED {
        assert_eq!(allowed_requests(&api_of(name)?, &sent).await, expected, "{name}");
    }
    only_observers_see_ids_and_requests(&api_of("observer")?, &ann, &sent).await?;
    let denied = refusal(bob.watch(&own, false).await.map(drop))?.downcast::<Status>()?;
    assert_eq!(denied.code(), Code::PermissionDenied);
    a_personal_page_is_not_shared(&ann, &bob, &shared).await?;
    grid.stop().await;
    Ok(())
}

/// Returns the names of the requests that are not denied.
async fn allowed_requests(api: &Api, sent: &Sent) -> String {
    let of_agent = ListMessagesRequest { agent: sent.flow.name(), ..Default::default() };
    let (logs, series) = ("/afdg.admin.v1.Messages/ListLogLines", "/afdg.admin.v1.Messages/GetSeries");
    let errors = [
        ("list-all", api.page(ListMessagesRequest::default()).await.err()),
        ("list", api.page(of_agent).await.err()),
        ("find", api.describe("", &sent.id).await.err()),
        ("describe", api.describe(&sent.flow.name(), &sent.id).await.err()),
        // The message is not in backoff, so it is not found for a retry.
        ("retry", api.retry(sent).await.err().filter(|status| status.code() != Code::NotFound)),
        ("logs", api.ask::<_, ListLogLinesResponse>(logs, ListLogLinesRequest::default()).await.err()),
        ("series", api.ask::<_, GetSeriesResponse>(series, GetSeriesRequest::default()).await.err()),
    ];
    let is_denied = |status: &Status| status.code() == Code::PermissionDenied;
    assert!(errors.iter().all(|(_, error)| error.as_ref().is_none_or(is_denied)), "{errors:?}");
    Vec::from_iter(errors.iter().filter(|(_, error)| error.is_none()).map(|(name, _)| *name)).join(" ")
}

async fn only_observers_see_ids_and_requests(observer: &Api, owner: &Api, sent: &Sent) -> Result<()> {
    for (api, id, caller) in [(observer, &*sent.id, "token:ann"), (owner, "", "")] {
        let found = api.describe(&sent.flow.name(), &sent.id).await?;
        let message = summary(&found);
        assert_eq!((&*message.message_id, &*found.caller, &*message.waits_for), (id, caller, "promise go"));
        let has_caused_id = found.events.iter().any(|event| !event.message_id.is_empty());
        assert_eq!([found.request.is_some(), has_caused_id], [!id.is_empty(); 2], "{found:?}");
        assert_eq!(api.messages_of(&sent.flow).await?, std::slice::from_ref(message));
    }
    Ok(())
}

/// Both streams have the same agent, request and cursor.
async fn a_personal_page_is_not_shared(ann: &Api, bob: &Api, flow: &Flow) -> Result<()> {
    let (mut of_ann, mut of_bob) = (ann.watch(flow, true).await?, bob.watch(flow, true).await?);
    for note in ["one", "two", "three"] {
        ann.call(flow, &[Note(note)]).await?;
        assert_eq!(of_ann.next().await?, format!("token:ann: {note}"));
        assert_eq!(of_bob.next().await?, format!("token:bob: {note}"));
    }
    Ok(())
}
