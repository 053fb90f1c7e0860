//! Deployments, rollbacks, retirement, and the apps of a backup or of a lost catalog.

use super::{Script, agent_type, node, place};
use afdg_catalog_machine::{ChangeApp, Command, Rebuild, RegisterNode, RemoveType, RestoreApps};
use afdg_types::{
    apps::{App, AppChange, Apps, Candidate, Layer, Outline},
    limits::APP_RELEASES_MAX,
};

/// A cluster whose node hosts the type `own.A`, and whose commands all have the same time.
struct Cluster(Script);

impl Cluster {
    fn new() -> Self {
        let mut script = Script::formed(1, 1);
        script.run(registration());
        script.run(place(1));
        Self(script)
    }

    fn apps(&self) -> &Apps {
        &self.0.machine.state().apps
    }

    fn shop(&self) -> &App {
        &self.apps().by_name["shop"]
    }

    fn change(&mut self, app: &str, change: AppChange) -> String {
        let types = match &change {
            AppChange::Activate { types, .. } => {
                types.keys().map(|name| agent_type(name, b"deployed")).collect()
            }
            _ => Vec::new(),
        };
        let (actor, reason) = ("ann".into(), "why".into());
        self.0.run(Command::ChangeApp(ChangeApp {
            actor,
            reason,
            app: app.into(),
            change,
            types,
            at_ms: 100,
        }))
    }

    fn open(&mut self, app: &str, candidate: Candidate) -> String {
        self.change(app, AppChange::Open { request_id: self.0.index, candidate })
    }

    /// Stages the open deployment of `shop`, and returns the change that activates it.
    fn stage(&mut self) -> AppChange {
        let open = self.shop().deployment.clone().unwrap();
        self.change("shop", AppChange::Renew { deployment: open.id, is_staged: true });
        let types = open.release.types.into_iter().map(|name| (name, Outline::default())).collect();
        AppChange::Activate { deployment: open.id, types }
    }

    fn activate(&mut self) -> String {
        let activation = self.stage();
        self.change("shop", activation)
    }

    fn deploy(&mut self) -> String {
        self.open("shop", candidate("a.A"));
        self.activate()
    }

    fn retire(&mut self, number: u32) -> String {
        self.change(
            "shop",
            AppChange::Retire { activation: self.shop().activation, numbers: [number].into() },
        )
    }
}

fn registration() -> Command {
    Command::RegisterNode(RegisterNode { types: vec![agent_type("own.A", b"own")], ..node("a", "ia") })
}

fn candidate(agent_type: &str) -> Candidate {
    let layers = vec![Layer { id: 0, digest: [1; 32], bytes: 9 }];
    Candidate { types: [agent_type.to_owned()].into(), layers, ..Candidate::default() }
}

#[track_caller]
fn assert_refused(outcome: &str, cause: &str) {
    assert!(outcome.starts_with("REFUSED") && outcome.contains(cause), "{outcome}");
}

#[test]
fn a_repeated_step_has_no_effect_and_a_replaced_deployment_activates_nothing() {
    let mut cluster = Cluster::new();
    let open = AppChange::Open { request_id: 7, candidate: candidate("a.A") };
    cluster.change("shop", open.clone());
    let opened = cluster.apps().clone();
    cluster.change("shop", open);
    assert_eq!(*cluster.apps(), opened);

    let replaced = cluster.stage();
    cluster.open("shop", candidate("a.A"));
    assert_refused(&cluster.change("shop", replaced.clone()), "another one has replaced it");
    assert!(cluster.apps().is_garbage(opened.by_name["shop"].all_releases().next().unwrap().layers[0].id));
    let activation = cluster.stage();
    assert_eq!(cluster.change("shop", activation.clone()), "shop has 1 of [1]");
    assert_eq!(cluster.change("shop", activation.clone()), "shop has 1 of [1]");
    assert_eq!(cluster.deploy(), "shop has 2 of [1, 2]");
    assert_refused(&cluster.change("shop", activation), "replaced");
}

#[test]
fn rollbacks_skip_retired_releases_and_no_number_returns() {
    let mut cluster = Cluster::new();
    (0..3).for_each(|_| drop(cluster.deploy()));
    assert_refused(&cluster.retire(3), "is current");
    assert_eq!(cluster.retire(2), "shop has 3 of [1, 3]");
    assert_eq!(cluster.shop().lineage().map(|release| release.number).collect::<Vec<_>>(), [3, 1]);
    let late = AppChange::Retire { activation: cluster.shop().activation, numbers: [3].into() };
    cluster.change("shop", AppChange::OpenRollback { request_id: 1, number: 1 });
    assert_refused(&cluster.retire(1), "or about to be");
    assert_eq!(cluster.activate(), "shop has 1 of [1, 3]");
    assert_refused(&cluster.change("shop", late), "has become current meanwhile");
    cluster.retire(3);
    assert_eq!(cluster.deploy(), "shop has 4 of [1, 4]");
}

#[test]
fn a_release_shares_only_the_layers_of_kept_ones() {
    let mut cluster = Cluster::new();
    cluster.deploy();
    let sharing = Candidate { layers: cluster.shop().releases[&1].layers.clone(), ..candidate("a.A") };
    cluster.deploy();
    cluster.open("shop", sharing.clone());
    cluster.retire(1);
    assert!(!cluster.apps().is_garbage(sharing.layers[0].id));
    cluster.deploy();
    assert!(cluster.apps().is_garbage(sharing.layers[0].id));
    assert_refused(&cluster.open("shop", sharing), "");
}

#[test]
fn a_type_has_one_owner_and_its_descriptors_are_those_of_the_release() {
    let mut cluster = Cluster::new();
    assert_refused(&cluster.open("shop", candidate("afdg.internal.v1.Layer")), "can't be the name");
    assert_refused(&cluster.open("shop", candidate("own.A")), "give --adopt");
    let adopting = Candidate { adopts: true, version_max: 6, ..candidate("own.A") };
    cluster.open("shop", adopting.clone());
    assert_eq!(cluster.activate(), "shop has 7 of [7]");
    assert_refused(&cluster.open("bank", adopting), "belongs to the app shop");
    cluster.0.run(registration());
    assert_eq!(&cluster.0.machine.state().types["own.A"].descriptors[..], b"deployed");
    let (agent_type, actor, reason) = ("own.A".into(), "ann".into(), "why".into());
    assert_refused(
        &cluster.0.run(Command::RemoveType(RemoveType { agent_type, actor, reason, at_ms: 100 })),
        "",
    );
}

#[test]
fn the_kept_releases_are_limited() {
    let mut cluster = Cluster::new();
    (0..APP_RELEASES_MAX).for_each(|_| drop(cluster.deploy()));
    assert_refused(&cluster.open("shop", candidate("a.A")), "retire some");
    assert_eq!(cluster.change("shop", AppChange::Remove), "");
}

#[test]
fn restored_and_rebuilt_catalogs_keep_the_releases_and_reuse_no_id() {
    let mut lost = Cluster::new();
    lost.deploy();
    let (mut restored, apps) = (Cluster::new(), lost.apps().clone());
    let restore = |types| {
        Command::RestoreApps(RestoreApps {
            actor: "ann".into(),
            reason: "why".into(),
            apps: apps.clone(),
            types,
            at_ms: 5,
        })
    };
    assert_refused(&restored.0.run(restore(Vec::new())), "the backup's apps are invalid");
    assert_eq!(restored.0.run(restore(vec![agent_type("a.A", b"deployed")])), "shop has 1 of [1]");
    assert!(restored.apps().revision > apps.revision);

    let (mut rebuilt, copy) = (Cluster(Script::default()), lost.0.machine.state().to_copy().unwrap());
    rebuilt.0.run(Command::Rebuild(Rebuild {
        copy,
        admin: "cert:new".into(),
        keep_rules: false,
        at_ms: 900,
    }));
    assert_eq!(rebuilt.deploy(), "shop has 102 of [1, 102]");
    assert!(rebuilt.shop().releases[&102].id > 900);
}
