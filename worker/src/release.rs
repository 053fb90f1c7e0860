//! The log, interpreter, environment and memory budget of a deployed release's workers.

use crate::budget::MemoryBudget;
use afdg_runtime::handler_log::ReleaseLog;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    ffi::OsString,
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
};

/// The variables of the node that releases get too. They find programs, libraries, certificates and proxies.
const INHERITED: [&str; 21] = [
    "HOME",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "LANG",
    "LC_ALL",
    "LD_LIBRARY_PATH",
    "NODE_EXTRA_CA_CERTS",
    "NODE_PATH",
    "NO_PROXY",
    "PATH",
    "PYTHONDONTWRITEBYTECODE",
    "PYTHONPATH",
    "REQUESTS_CA_BUNDLE",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "TMPDIR",
    "TSX_DISABLE_CACHE",
    "TZ",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];

/// The surroundings of one release's workers.
pub struct ReleaseSetup {
    /// Gets what they print. Its number becomes the version of their types.
    pub log: ReleaseLog,
    /// Python or Node.
    pub interpreter: PathBuf,
    /// The folder with the release's packages for Python. It need not exist.
    pub site: PathBuf,
    /// The app's `env` and its secrets. A change applies to the workers that start afterwards.
    pub variables: Mutex<BTreeMap<String, String>>,
    pub budget: MemoryBudget,
    /// The release is being deployed, and handles no new messages yet.
    pub is_on_trial: Arc<AtomicBool>,
}

impl ReleaseSetup {
    /// Returns the environment of a worker. A later entry replaces an earlier one.
    pub(crate) fn environment(&self) -> Vec<(OsString, OsString)> {
        let inherited = INHERITED.into_iter().filter_map(|name| Some((name.into(), std::env::var_os(name)?)));
        inherited
            .chain(self.variables.lock().iter().map(|(name, value)| (name.into(), value.into())))
            .collect()
    }
}
