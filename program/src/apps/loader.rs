//! Verifies releases, and checks that they fit this node.

use super::{
    Machine,
    cache::{Cache, Entry, NODE_MODULES},
    running::{Running, count_of},
    secrets,
};
use afdg_agent::{async_trait, host::AgentHost};
use afdg_process::{AppSettings, SettingsError};
use afdg_proto::pb::admin::Platform;
use afdg_region_node::apps::{LayerReader, LoadError, ReleaseLoader, RunningRelease, Staffing};
use afdg_releases::{DeployKeys, Language, Manifest, Settings};
use afdg_runtime::{
    FromFiles, Loaded, Reloads,
    handler_log::{ReleaseLog, ReleaseName},
    read_text,
};
use afdg_types::apps::{Apps, Candidate, Release};
use afdg_worker::{MemoryBudget, ReleaseSetup, WorkerOptions, WorkerStats, Workers};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    fs::File,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::OnceCell;

/// The folder of the cache within the node's data folder.
const CACHE_FOLDER: &str = "apps";

pub(crate) struct Loader {
    keys: FromFiles<DeployKeys>,
    secrets: Option<PathBuf>,
    budget: MemoryBudget,
    hang: Duration,
    cache: Cache,
    machine: OnceCell<Machine>,
    running: Mutex<Vec<Weak<Running>>>,
}

/// A release whose manifest a trusted key has signed.
struct Verified {
    manifest: Manifest,
    source: Entry,
    packages: Option<Entry>,
}

impl Loader {
    /// Reads the keys, and keeps them up to date. `hang` is the time for which a worker may be silent.
    pub fn open(
        settings: &AppSettings,
        data: &Path,
        hang: Duration,
        reloads: &Reloads,
    ) -> Result<Self, SettingsError> {
        let (file, shown) = (settings.keys.clone(), settings.keys.display().to_string());
        let read = move || File::open(&file).and_then(read_text).map_err(|error| error.to_string());
        let keys = FromFiles::open(reloads.register("deploy keys"), read, move |text, _| {
            let keys = text.clone().and_then(|text| DeployKeys::parse(&text));
            let value = keys.map_err(|why| SettingsError(format!("deploy_keys: {shown}: {why}")))?;
            // As a problem, this counts only when it is read twice. So an editor that saves the file stops no release.
            let problem = value.is_empty().then(|| format!("{shown} has no key"));
            Ok::<_, SettingsError>(Loaded { value, problem })
        })?;
        let folder =
            std::path::absolute(data.join(CACHE_FOLDER)).map_err(|error| SettingsError(error.to_string()))?;
        let (secrets, budget) = (settings.secrets.clone(), MemoryBudget::new(settings.memory_mib));
        let (machine, running) = Default::default();
        Ok(Self { keys, secrets, budget, hang, cache: Cache::new(folder), machine, running })
    }

    /// Returns the state of each running release's workers.
    pub fn stats(&self) -> Vec<(ReleaseName, WorkerStats)> {
        let running: Vec<_> = self.running.lock().iter().filter_map(Weak::upgrade).collect();
        running.iter().map(|one| (one.setup.log.name().clone(), one.workers.stats())).collect()
    }

    async fn machine(&self) -> Result<&Machine, String> {
        self.machine.get_or_try_init(Machine::probe).await
    }

    /// Trusts nothing that the catalog says of the release, except for its ids and its number.
    fn verify(&self, release: &Release) -> Result<Verified, String> {
        let manifest = self.keys.get().verify(&release.app, &release.manifest, &release.signature)?;
        let layers = manifest.archives().zip(&release.layers).map(|(archive, layer)| archive.layer(layer.id));
        if manifest.types != release.types
            || manifest.archives().count() != release.layers.len()
            || !layers.eq(release.layers.clone())
        {
            return Err("the catalog's types or layers are not those of its manifest".to_owned());
        }
        let inner = Path::new("source").join(&release.app);
        let source = Entry { id: release.id, layer: release.layers[0], archive: manifest.source, inner };
        let inner =
            if manifest.settings.language()? == Language::Python { "site-packages" } else { NODE_MODULES };
        let packages = manifest.dependencies.iter().zip(release.layers.get(1));
        let mut packages = packages.map(|(own, layer)| Entry {
            id: layer.id,
            layer: *layer,
            archive: own.archive,
            inner: inner.into(),
        });
        Ok(Verified { packages: packages.next(), manifest, source })
    }

    /// Checks that the current releases of all apps fit, with `new` for its app, and one worker of any older release.
    fn check_memory(&self, new: &Settings, apps: &Apps) -> Result<(), String> {
        let others = apps.by_name.iter().filter(|(name, _)| **name != new.app);
        // Another app's open deployment may become current first.
        let active = others.filter_map(|(_, app)| {
            let releases =
                app.current_release().into_iter().chain(app.deployment.as_ref().map(|open| &open.release));
            releases.filter_map(settings_of).map(|settings| settings.full_memory_mib()).max()
        });
        let kept = apps.by_name.values().flat_map(|app| app.releases.values()).filter_map(settings_of);
        let older = kept.map(|settings| settings.least_memory_mib()).fold(new.least_memory_mib(), u64::max);
        let (own, others, budget) = (new.full_memory_mib(), active.sum::<u64>(), self.budget.mib());
        if own + others + older <= budget {
            return Ok(());
        }
        Err(format!(
            "its workers may take {own} MiB, those of other apps {others} MiB, and those of an older release {older} MiB, but \
             the node's 'app_memory_mib' is {budget}; raise that, or lower 'workers' or 'memory_mib' in afdg.toml"
        ))
    }
}

#[async_trait]
impl ReleaseLoader for Loader {
    async fn platform(&self) -> Result<Platform, String> {
        Ok(self.machine().await?.platform())
    }

    async fn admit(
        &self,
        app: &str,
        manifest: Bytes,
        signature: Bytes,
        apps: &Apps,
    ) -> Result<Candidate, String> {
        let content = self.keys.get().verify(app, &manifest, &signature)?;
        self.machine().await?.interpreter_for(&content).await?;
        self.check_memory(&content.settings, apps)?;
        secrets::variables(self.secrets.clone(), &content.settings).await?;
        let layers = content.archives().map(|archive| archive.layer(0)).collect();
        Ok(Candidate { manifest, signature, types: content.types, layers, ..Candidate::default() })
    }

    async fn store(&self, release: &Release, layers: &LayerReader) -> Result<(), LoadError> {
        let Verified { source, packages, .. } = self.verify(release)?;
        for entry in [source].iter().chain(&packages) {
            self.cache.store(entry, layers).await?;
        }
        Ok(())
    }

    async fn start(
        &self,
        release: &Release,
        staffing: Staffing,
        log: ReleaseLog,
    ) -> Result<Arc<dyn RunningRelease>, String> {
        let (Verified { manifest, source, packages }, machine) =
            (self.verify(release)?, self.machine().await?);
        let (interpreter, Manifest { settings, .. }) = (machine.interpreter_for(&manifest).await?, manifest);
        if settings.language()? == Language::TypeScript {
            self.cache.link_packages(&source, packages.as_ref(), &machine.node_sdk).await?;
        }
        let folder = self.cache.content_of(&source);
        let site = packages
            .map_or_else(|| folder.with_extension("none"), |packages| self.cache.content_of(&packages));
        let above_site = site.parent().unwrap_or(&site).to_owned();
        let variables = Mutex::new(secrets::variables(self.secrets.clone(), &settings).await?);
        let (budget, is_on_trial) = (self.budget.clone(), Arc::new((staffing == Staffing::Trial).into()));
        let setup = Arc::new(ReleaseSetup { log, interpreter, site, variables, budget, is_on_trial });
        let default = WorkerOptions::new(settings.files.iter().map(|file| folder.join(file)).collect());
        let options = WorkerOptions {
            proto: settings.proto.as_ref().map_or(default.proto.clone(), |proto| folder.join(proto)),
            count: count_of(staffing, &settings, &self.budget),
            memory_mib: settings.memory_mib,
            hang: self.hang,
            ..default
        };
        let workers = Box::pin(Workers::start_release(options, Arc::clone(&setup))).await;
        let workers = workers.map_err(|error| without_folders(error.to_string(), [&folder, &above_site]))?;
        let types: BTreeSet<String> = workers.types().into_iter().map(|one| one.name).collect();
        if let Some(name) = types.symmetric_difference(&release.types).next() {
            workers.stop().await;
            let has = if types.contains(name) { "have" } else { "lack" };
            return Err(format!(
                "its files {has} the type {name} on the node, unlike where 'afdg deploy' has loaded them"
            ));
        }
        let (release, keys, secrets) = (release.clone(), self.keys.watch(), self.secrets.clone());
        let running = Arc::new(Running { release, settings, workers, setup, keys, secrets });
        let mut all = self.running.lock();
        all.retain(|other| {
            other.upgrade().is_some_and(|other| other.setup.log.name() != running.setup.log.name())
        });
        all.push(Arc::downgrade(&running));
        Ok(running)
    }

    fn has_room_for(&self, release: &Release) -> bool {
        self.budget.has_room_for(settings_of(release).map_or(0, |settings| settings.least_memory_mib()))
    }

    async fn delete(&self, is_garbage: &(dyn Fn(u64) -> bool + Sync)) {
        self.cache.delete(is_garbage).await;
    }
}

/// The author knows the files by their names in the project, and equal errors of all nodes are shown once.
fn without_folders(text: String, folders: [&Path; 2]) -> String {
    let starts = folders
        .into_iter()
        .flat_map(|folder| ["file://", ""].map(|scheme| format!("{scheme}{}/", folder.display())));
    starts.fold(text, |text, start| text.replace(&start, ""))
}

fn settings_of(release: &Release) -> Option<Settings> {
    Manifest::decode(&release.manifest).ok().map(|manifest| manifest.settings)
}
