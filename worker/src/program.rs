//! One loaded version of the author's files: their pools and their agent types.

use crate::{
    errors::WorkerError,
    handler::RemoteType,
    pool::{Pool, Shared, start_within_limit},
};
use afdg_agent::host::TypeDescription;
use afdg_types::limits::TYPE_VERSIONS_MAX;
use afdg_worker_api::{Api, Protos, Strictness, generate};
use futures::future::try_join_all;
use std::{collections::BTreeMap, sync::Arc};

pub(crate) struct Program {
    pools: Vec<Arc<Pool>>,
    /// By name and version. `None` stands for a version in Rust.
    types: BTreeMap<String, BTreeMap<u32, Option<Pooled>>>,
    /// The names of the `.proto` files that loading has changed.
    pub written: Vec<String>,
}

/// An agent type with the workers that have its handlers.
pub(crate) struct Pooled {
    pub remote: RemoteType,
    pub pool: Arc<Pool>,
}

impl Program {
    /// Starts a worker for each file, and checks the files against the `.proto` files and the `native` types.
    pub async fn load(shared: &Arc<Shared>, native: &[TypeDescription]) -> Result<Self, WorkerError> {
        let options = &shared.options;
        let firsts = try_join_all(options.files.iter().map(|file| start_within_limit(file, shared))).await?;
        let hellos: Vec<_> = firsts.iter().map(|first| &first.hello).collect();
        let files =
            if options.writes_protos { generate::generate(&hellos, &options.proto)? } else { Vec::new() };
        let protos = Protos::load_with(&options.proto, &files)?;
        let apis = hellos.into_iter().map(|hello| Api::bind(hello.clone(), &protos, Strictness::Server));
        let apis = apis.collect::<Result<Vec<_>, _>>()?;
        if let Some((file, _)) = options.files.iter().zip(&apis).find(|(_, api)| api.hosted().is_empty()) {
            return Err(WorkerError::Types(format!(
                "{} has no agents; in Python, give a class the decorator @afdg.agent, and in TypeScript, export the \
                 result of implement",
                file.display()
            )));
        }
        check_versions(apis.iter().flat_map(Api::hosted).map(|hosted| &hosted.description).chain(native))?;
        generate::write(&options.proto, &files)?;

        let written = files.into_iter().map(|file| file.name).collect();
        let mut program = Self { pools: Vec::new(), types: BTreeMap::new(), written };
        for description in native {
            program.types.entry(description.name.clone()).or_default().insert(description.version, None);
        }
        for ((file, api), first) in options.files.iter().zip(apis).zip(firsts) {
            program.add(Pool::start(file.clone(), api, first, Arc::clone(shared)));
        }
        if let Some(release) = &shared.release {
            program.renumber(release.log.name().number);
        }
        Ok(program)
    }

    fn add(&mut self, pool: Arc<Pool>) {
        for hosted in pool.api.hosted() {
            let pooled = Pooled { remote: RemoteType::new(&pool.api, hosted), pool: Arc::clone(&pool) };
            let TypeDescription { name, version, .. } = &hosted.description;
            self.types.entry(name.clone()).or_default().insert(*version, Some(pooled));
        }
        self.pools.push(pool);
    }

    /// Keeps only the newest version of each type, and gives it this number.
    fn renumber(&mut self, number: u32) {
        for versions in self.types.values_mut() {
            let newest =
                versions.pop_last().and_then(|(_, pooled)| pooled).and_then(|Pooled { remote, pool }| {
                    let hosted = pool.api.hosted().iter().find(|hosted| hosted.index == remote.index)?;
                    Some(Pooled { remote: RemoteType::with_version(&pool.api, hosted, number), pool })
                });
            *versions = [(number, newest)].into();
        }
    }

    /// Lets the pools follow a changed number of workers.
    pub fn restaff(&self) {
        self.pools.iter().for_each(|pool| pool.notify());
    }

    /// Returns a version of a type, if workers have it. `None` selects the newest one.
    pub fn find(&self, name: &str, version: Option<u32>) -> Option<&Pooled> {
        let versions = self.types.get(name)?;
        version.map_or_else(|| versions.values().next_back(), |version| versions.get(&version))?.as_ref()
    }

    pub fn has_version(&self, name: &str, version: u32) -> bool {
        self.types.get(name).is_some_and(|versions| versions.contains_key(&version))
    }

    /// Returns the types of the workers.
    pub fn descriptions(&self) -> Vec<TypeDescription> {
        let pooled = self.types.values().flat_map(BTreeMap::values).flatten();
        pooled.map(|pooled| pooled.remote.description().clone()).collect()
    }

    /// Lets the workers end once their runs have.
    pub fn retire(&self) {
        self.pools.iter().for_each(|pool| pool.retire());
    }

    /// Kills the workers, and waits for their end.
    pub async fn stop(&self) {
        for pool in &self.pools {
            pool.stop().await;
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.retire();
    }
}

fn check_versions<'a>(types: impl Iterator<Item = &'a TypeDescription>) -> Result<(), WorkerError> {
    let mut known = BTreeMap::<&str, Vec<u32>>::new();
    for TypeDescription { name, version, .. } in types {
        let versions = known.entry(name).or_default();
        if versions.contains(version) {
            return Err(WorkerError::Types(format!(
                "version {version} of {name} is defined twice; remove one, or give it another version"
            )));
        }
        versions.push(*version);
        if versions.len() > TYPE_VERSIONS_MAX {
            return Err(WorkerError::Types(format!("{name} has more than {TYPE_VERSIONS_MAX} versions")));
        }
    }
    Ok(())
}
