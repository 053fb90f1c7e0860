//! `Find`, `ScatterWhere` and the administration of indexes: their validation, and the rules that allow them.

use super::{Grid, code_and_reason, grid};
use afdg_proto::pb::{
    admin::{
        CreateIndexRequest, Rule, SearchAgentsRequest, agents_client::AgentsClient,
        indexes_client::IndexesClient, rule::Permission,
    },
    internal::{self, ScatterOutcome, outcome},
    v1::{FindRequest, ScatterRequest, ScatterResponse, ScatterWhereRequest, grid_client::GridClient},
};
use afdg_test_waiting::until;
use afdg_types::Reason;
use tonic::{Status, Streaming};

const ACCOUNT: &str = "bank.v1.Account";
/// The result of a valid `Find`, because the fake node knows no searches.
const REACHES_THE_NODE: Reason = Reason::UnknownMethod;

fn reason<T: std::fmt::Debug>(result: Result<T, Status>) -> Reason {
    code_and_reason(result.unwrap_err()).1
}

fn find() -> FindRequest {
    let (r#type, key_prefix) = (ACCOUNT.to_owned(), "acme-".to_owned());
    FindRequest { r#type, key_prefix, conditions: vec!["n = 1".to_owned()], ..Default::default() }
}

fn deposits() -> ScatterRequest {
    let [r#type, key_prefix, method] = [ACCOUNT, "acme-", "Deposit"].map(str::to_owned);
    ScatterRequest { r#type, key_prefix, method, ..Default::default() }
}

impl Grid {
    async fn with_rule(rule: Rule) -> Self {
        let grid = grid().await;
        grid.table.send_modify(|table| (table.epoch, table.rules) = (2, vec![rule]));
        // None of the rules allows this.
        let is_known = async || {
            Ok(reason(
                IndexesClient::new(grid.channel.clone()).create_index(CreateIndexRequest::default()).await,
            ) == Reason::AccessDenied)
        };
        until("the extension has the rule", is_known).await.unwrap();
        grid
    }

    async fn why_not_found(&self, request: FindRequest) -> Reason {
        reason(GridClient::new(self.channel.clone()).find(request).await)
    }

    async fn scatter_where(
        &self,
        scatter: ScatterRequest,
        conditions: &[&str],
    ) -> Result<Streaming<ScatterResponse>, Status> {
        let conditions = conditions.iter().map(|text| (*text).to_owned()).collect();
        let request = ScatterWhereRequest { scatter: Some(scatter), conditions };
        Ok(GridClient::new(self.channel.clone()).scatter_where(request).await?.into_inner())
    }
}

#[tokio::test]
async fn invalid_requests_reach_no_node() {
    let grid = grid().await;
    for (request, expected) in [
        (find(), REACHES_THE_NODE),
        (FindRequest { r#type: "bank.v1.None".into(), ..find() }, Reason::UnknownType),
        (FindRequest { r#type: String::new(), ..find() }, Reason::UnknownType),
        (FindRequest { conditions: Vec::new(), ..find() }, Reason::InvalidRequest),
        (FindRequest { conditions: vec!["n".into()], ..find() }, Reason::InvalidRequest),
        (FindRequest { conditions: vec!["n = 1".into(); 9], ..find() }, Reason::InvalidRequest),
        (FindRequest { key_prefix: "a\n".into(), ..find() }, Reason::InvalidRequest),
        (FindRequest { page_size: 1_001, ..find() }, Reason::InvalidRequest),
        (FindRequest { page_token: "s5-00ff".into(), ..find() }, Reason::InvalidRequest),
    ] {
        assert_eq!(grid.why_not_found(request.clone()).await, expected, "{request:?}");
    }
    for conditions in [&[][..], &["n =="]] {
        assert_eq!(reason(grid.scatter_where(deposits(), conditions).await), Reason::InvalidRequest);
    }
    assert!(grid.node.scatters().0.is_empty());
    let search = SearchAgentsRequest { conditions: vec!["n".into()], ..Default::default() };
    let searched = AgentsClient::new(grid.channel.clone()).search_agents(search).await;
    assert_eq!(reason(searched), Reason::InvalidRequest);
    for (r#type, path, expected) in
        [("bank.v1.None", "n", Reason::UnknownType), (ACCOUNT, "n.", Reason::InvalidRequest)]
    {
        let create = CreateIndexRequest { r#type: r#type.into(), path: path.into(), ..Default::default() };
        assert_eq!(reason(IndexesClient::new(grid.channel.clone()).create_index(create).await), expected);
    }
}

#[tokio::test]
async fn a_scatter_passes_its_conditions_on_and_resumes_only_with_the_same() {
    let grid = grid().await;
    grid.node.scatter(|_| {
        let outcome = internal::Outcome {
            request_id: 0,
            result: Some(outcome::Result::Response("".into())),
            ..Default::default()
        };
        let outcomes = vec![ScatterOutcome { key: "acme-1".to_owned(), outcome: Some(outcome) }];
        vec![Ok(internal::ScatterResponse { outcomes, after: "acme-1".to_owned(), next_slot: 0 })]
    });
    let mut pages = grid.scatter_where(deposits(), &["n = 1"]).await.unwrap();
    let resume_token = pages.message().await.unwrap().unwrap().resume_token;
    assert_eq!(grid.node.scatters().0[0].conditions, ["n = 1"]);
    let resumed = ScatterRequest { resume_token, ..deposits() };
    assert!(grid.scatter_where(resumed.clone(), &["n = 1"]).await.is_ok());
    assert_eq!(reason(grid.scatter_where(resumed.clone(), &["n = 2"]).await), Reason::InvalidRequest);
    assert_eq!(reason(GridClient::new(grid.channel.clone()).scatter(resumed).await), Reason::InvalidRequest);
}

#[tokio::test]
async fn conditions_need_the_permission_to_read_all_their_agents() {
    let rule = |allows: Permission, keys: &str, methods: &[&str]| Rule {
        who: "anonymous".to_owned(),
        allows: allows.into(),
        agents: if keys.is_empty() { String::new() } else { format!("{ACCOUNT}/{keys}") },
        methods: methods.iter().map(|method| (*method).to_owned()).collect(),
        ..Rule::default()
    };
    for (rule, may_find, may_scatter) in [
        (rule(Permission::Call, "acme-*", &[]), true, true),
        (rule(Permission::Call, "acme-*", &["Deposit", "$list"]), false, false),
        (rule(Permission::Call, "acme-", &[]), false, false),
        (rule(Permission::Call, "acme-1*", &[]), false, false),
        (rule(Permission::Observe, "", &[]), true, false),
    ] {
        let grid = Grid::with_rule(rule.clone()).await;
        let expected = if may_find { REACHES_THE_NODE } else { Reason::AccessDenied };
        assert_eq!(grid.why_not_found(find()).await, expected, "{rule:?}");
        let refusal = grid.scatter_where(deposits(), &["n = 1"]).await.err();
        let expected = (!may_scatter).then_some(Reason::AccessDenied);
        assert_eq!(refusal.map(|status| code_and_reason(status).1), expected, "{rule:?}");
    }
}
