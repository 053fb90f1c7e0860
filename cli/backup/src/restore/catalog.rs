//! Restores what operators have stored in the catalog: settings, limits of types, and access rules.

use super::RestoreOptions;
use crate::{Actor, Error, Grid};
use afdg_client::internal::Pages;
use afdg_proto::pb::admin::{
    AgentType, ChangeRulesRequest, GetPlatformRequest, ListRulesRequest, ListTypesRequest, Rule,
    SetSettingsRequest, SetTypeLimitsRequest, Snapshot, change_rules_request::Change, rule::Permission,
};
use afdg_proto::rules::rule_from_wire;
use afdg_types::{ClusterSetting, access::fits};

pub(super) struct CatalogChanges {
    rules: Vec<ChangeRulesRequest>,
    settings: SetSettingsRequest,
    limits: Vec<SetTypeLimitsRequest>,
}

impl CatalogChanges {
    /// Compares the backup with the cluster. Changes nothing.
    pub async fn plan(grid: &Grid, snapshot: &Snapshot, options: &RestoreOptions) -> Result<Self, Error> {
        let types = list_types(grid).await?;
        if !options.allow_missing_types {
            check_types(&snapshot.types, &types)?;
            check_deployments(grid, &snapshot.types).await?;
        }
        let rules =
            if options.skip_rules { Vec::new() } else { missing_rules(grid, &snapshot.rules).await? };
        let Actor { actor, reason } = &options.actor;
        let rules = rules.into_iter().map(|rule| ChangeRulesRequest {
            change: Some(Change::Add(rule)),
            actor: actor.clone(),
            reason: reason.clone(),
            identity: String::new(),
        });
        let set = snapshot
            .settings
            .iter()
            // The new cluster has its own nodes and regions.
            .filter(|setting| setting.set && setting.name != ClusterSetting::RegionsPerNode.name())
            .map(|setting| (setting.name.clone(), setting.value));
        let settings = SetSettingsRequest {
            set: set.collect(),
            reset: Vec::new(),
            actor: actor.clone(),
            reason: reason.clone(),
        };
        let hosted = snapshot
            .types
            .iter()
            .filter(|old| !old.app.is_empty() || types.iter().any(|new| new.name == old.name));
        let limits = hosted.map(|old| SetTypeLimitsRequest {
            r#type: old.name.clone(),
            set: old
                .limits
                .iter()
                .filter(|limit| limit.set)
                .map(|limit| (limit.name.clone(), limit.value))
                .collect(),
            reset: Vec::new(),
            actor: actor.clone(),
            reason: reason.clone(),
        });
        Ok(Self {
            rules: rules.collect(),
            settings,
            limits: limits.filter(|limits| !limits.set.is_empty()).collect(),
        })
    }

    pub async fn apply(self, grid: &Grid) -> Result<(), Error> {
        for rule in self.rules {
            // Not repeated, because that could add the rule twice. A repeated restore adds what is missing.
            let added = grid.cluster().change_rules(grid.request(rule)).await;
            added.map_err(|status| afdg_proto::status::to_call_error(&status))?;
        }
        if !self.settings.set.is_empty() {
            grid.ask(self.settings, |request| async { grid.cluster().set_settings(request).await }).await?;
        }
        for limits in self.limits {
            grid.ask(limits, |request| async { grid.cluster().set_type_limits(request).await }).await?;
        }
        Ok(())
    }
}

async fn list_types(grid: &Grid) -> Result<Vec<AgentType>, Error> {
    let send = |request| async { grid.cluster().list_types(request).await };
    Pages::new(ListTypesRequest::default()).all(|request| grid.ask(request, send)).await
}

/// Restored turns continue at once. Without the code, their calls would fail although they may have taken effect.
fn check_types(backed_up: &[AgentType], hosted: &[AgentType]) -> Result<(), Error> {
    // The backup has the code of apps.
    let missing = backed_up.iter().filter(|old| old.app.is_empty()).filter_map(|old| {
        let Some(new) = hosted.iter().find(|new| new.name == old.name) else { return Some(old.name.clone()) };
        let needed = old.versions.last()?.number;
        (new.versions.last()?.number < needed).then(|| format!("{} in version {needed} or later", old.name))
    });
    match missing.collect::<Vec<_>>().join(", ") {
        missing if missing.is_empty() => Ok(()),
        missing => Err(Error::Invalid(format!(
            "the cluster lacks {missing}: start its nodes with the backup's program, or give --allow-missing-types"
        ))),
    }
}

/// Checks that the nodes run deployed code, if the backup has some.
async fn check_deployments(grid: &Grid, backed_up: &[AgentType]) -> Result<(), Error> {
    let Some(app) = backed_up.iter().map(|old| old.app.clone()).find(|app| !app.is_empty()) else {
        return Ok(());
    };
    let send = |request| async { grid.apps().get_platform(request).await };
    match grid.ask(GetPlatformRequest { app: app.clone() }, send).await {
        Err(Error::Grid(error)) => Err(Error::Invalid(format!(
            "the cluster can't run the backup's app {app}: {error}. Correct that, or give --allow-missing-types"
        ))),
        other => other.map(drop),
    }
}

/// Returns the rules that the cluster lacks. Those that let the caller administer come first, as the catalog demands.
/// Leaves out those that would open a cluster which has rules.
async fn missing_rules(grid: &Grid, backed_up: &[Rule]) -> Result<Vec<Rule>, Error> {
    let listed =
        grid.ask(ListRulesRequest {}, |request| async { grid.cluster().list_rules(request).await }).await?;
    let exists = |rule: &Rule| {
        listed.rules.iter().any(|known| *known == Rule { number: known.number, ..rule.clone() })
    };
    let admits_caller =
        |rule: &Rule| rule.allows() == Permission::Administer && fits(&rule.who, &listed.identity);
    let would_open = |rule: &Rule| {
        !listed.rules.is_empty() && rule_from_wire(rule.clone()).is_ok_and(|rule| rule.opens_grid())
    };
    let mut missing: Vec<_> =
        backed_up.iter().filter(|rule| !exists(rule) && !would_open(rule)).cloned().collect();
    missing.sort_by_key(|rule| !admits_caller(rule));
    if listed.rules.is_empty() && missing.first().is_some_and(|rule| !admits_caller(rule)) {
        return Err(Error::Invalid(format!(
            "the backup's access rules would lock out '{}': add a rule that lets you administer the cluster, or give --skip-rules",
            listed.identity
        )));
    }
    Ok(missing)
}
