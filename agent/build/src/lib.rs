//! Generates Rust code from an agent's `.proto` at build time: messages, a trait to implement, and functions
//! to call the agent.
//!
//! In an agent crate's `build.rs`:
//!
//! ```no_run
//! fn main() -> Result<(), afdg_agent_build::Error> {
//!     afdg_agent_build::compile(&["proto/bank/v1/bank.proto"], &["proto"])
//! }
//! ```
//!
//! In its `lib.rs`, include the generated code with `afdg_agent::include_agent!("bank.v1");`.
//!
//! The build needs neither `protoc` nor a copy of `afdg/options.proto`, which is part of this crate. The
//! generated code depends on `afdg-agent` only. A copy in the project is ignored, so it may be outdated.
//!
//! For `service Account` with `option (afdg.agent) = {}`, the package's file contains the messages
//! and these items:
//!
//! | item | purpose |
//! | --- | --- |
//! | `trait AccountAgent` | one async method per rpc, implemented by the author |
//! | `fn account_agent(impl AccountAgent) -> AgentType` | registers the handlers with a host: `NativeHost::new().with(..)` |
//! | `struct AccountCalls` | one function per rpc, which creates a `Call` for `ctx.call` |
//!
//! A message with the same name hides an item. The item is then still available through its module, such as
//! `afdg_account::AccountAgent`.
//!
//! Services without the option are ignored. The descriptors of a package with agents, including all
//! options, are written to `<package>.descriptors.bin`. They are compiled into the program, which registers
//! them with the catalog.
//!
//! **Subscriptions.** A method with `option (afdg.subscribe) = { topic: "orders" }` is generated like any other. The request
//! `afdg.Record` becomes `afdg_agent::Record`. The build reports common mistakes in this option and in `topics` and
//! `indexes`. A `TestGrid` and a region node check the rest when they start.
//!
//! **Streams.** A method that `returns (stream Change)` is read-only. Its handler also gets a cursor, and returns
//! `afdg_agent::Updates<Change>`. Its function in `AccountCalls` creates a `StreamCall`, which clients and tests can follow.
//! A string field of the request or the response may have the option `(afdg.cursor)`. Requests can't stream.
//!
//! Map fields become `BTreeMap`s. Their order is stable, so a handler that runs again visits the entries in
//! the same order and makes the same calls.
//!
//! **Imported packages.** If `bank.v1` imports messages of `common.v1`, the generated file also contains
//! those, in `packages::common::v1`. To share them between packages, include each package in modules that are
//! nested like its name: `bank::v1` and `common::v1`. Then `packages::common::v1` re-exports `common::v1`. The
//! build finds these modules in the crate's source files, but not in the output of macros. For any other module or
//! crate, use `Builder::new().extern_package("common.v1", "crate::money")`.
//!
//! **Editions.** The built-in parser reads `proto2` and `proto3`. For files with `edition = "2023"`, create a
//! descriptor set with `protoc` or `buf`, and compile that:
//!
//! ```sh
//! protoc --include_imports --include_source_info -I proto --descriptor_set_out=bank.binpb proto/bank/v1/bank.proto
//! buf build -o bank.binpb
//! ```
//!
//! ```no_run
//! fn main() -> Result<(), afdg_agent_build::Error> {
//!     afdg_agent_build::compile_descriptors("bank.binpb")
//! }
//! ```

#![warn(missing_docs)]

mod agents;
mod declarations;
mod editions;
mod generate;
mod imports;
mod layout;
#[doc(hidden)] // For afdg-worker-api.
pub mod reading;

use agents::Agents;
use generate::AgentGenerator;
use imports::Imports;
use layout::Layout;
use prost_build::Module;
use prost_reflect::{
    DescriptorPool,
    prost::Message,
    prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet},
};
use protox::file::IncludeFileResolver;
use reading::{compiler, descriptors, read_agents};
use std::{
    collections::BTreeSet,
    fmt,
    path::{Path, PathBuf},
};

/// Compiles `protos` and the files that they import into `OUT_DIR`. All files are looked up in the
/// folders `includes`.
pub fn compile(protos: &[impl AsRef<Path>], includes: &[impl AsRef<Path>]) -> Result<(), Error> {
    Builder::new().compile(protos, includes)
}

/// Compiles a descriptor set created by `protoc` or `buf` into `OUT_DIR`. Generates code for all packages in
/// the set, except for those that come with this crate or with protobuf.
pub fn compile_descriptors(set: impl AsRef<Path>) -> Result<(), Error> {
    Builder::new().compile_descriptors(set)
}

/// Settings for [`compile`] and [`compile_descriptors`].
#[derive(Clone, Debug, Default)]
pub struct Builder {
    out_dir: Option<PathBuf>,
    extern_paths: Vec<(String, String)>,
}

impl Builder {
    /// Returns the default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the output folder. The default is `OUT_DIR`.
    pub fn out_dir(mut self, folder: impl Into<PathBuf>) -> Self {
        self.out_dir = Some(folder.into());
        self
    }

    /// Uses existing Rust code for an imported package: `extern_package("bank.v1", "::bank_agent")`.
    pub fn extern_package(mut self, package: impl Into<String>, rust_path: impl Into<String>) -> Self {
        let mut path = rust_path.into();
        // A crate name needs the leading `::`, because the generated code refers to it from several modules.
        if !matches!(path.split("::").next(), Some("" | "crate" | "self" | "super")) {
            path.insert_str(0, "::");
        }
        self.extern_paths.push((package.into(), path));
        self
    }

    /// Compiles `.proto` files like [`compile`], with these settings.
    pub fn compile(self, protos: &[impl AsRef<Path>], includes: &[impl AsRef<Path>]) -> Result<(), Error> {
        let mut compiler =
            compiler(includes.iter().map(|include| IncludeFileResolver::new(include.as_ref().to_owned())));
        for proto in protos {
            compiler.open_file(proto).map_err(proto_error)?;
        }
        rerun_if_changed(compiler.files().filter_map(|file| file.path()));
        self.generate(&compiler.encode_file_descriptor_set())
    }

    /// Compiles a descriptor set like [`compile_descriptors`], with these settings.
    pub fn compile_descriptors(self, set: impl AsRef<Path>) -> Result<(), Error> {
        let path = set.as_ref();
        rerun_if_changed([path]);
        let read = std::fs::read(path).map_err(|error| Error::Read { path: path.to_owned(), error })?;
        self.generate(&editions::to_proto3(&read)?)
    }

    fn generate(self, set: &[u8]) -> Result<(), Error> {
        let out_dir = match self.out_dir.clone().or_else(|| std::env::var_os("OUT_DIR").map(Into::into)) {
            Some(folder) => folder,
            None => return Err(Error::NoOutDir),
        };
        let write = |name: &str, bytes: &[u8]| {
            let path = out_dir.join(name);
            std::fs::write(&path, bytes).map_err(|error| Error::Write { path, error })
        };
        let pool = DescriptorPool::decode(set).map_err(|error| Error::Descriptors(error.to_string()))?;
        let agents = read_agents(&pool, |package| self.is_extern(package))?;
        for (package, files) in agents.files() {
            write(&descriptors_file(package), &descriptors(&pool, files))?;
        }
        let set = FileDescriptorSet::decode(set).map_err(|error| Error::Descriptors(error.to_string()))?;
        let files: Vec<_> = set.file.into_iter().map(|file| (module_of(file.package()), file)).collect();
        let generated = files.iter().filter(|(_, file)| self.is_generated(file.package()));
        let imports = Imports::of(&pool, |package| self.is_generated(package));
        let layout = match std::env::var_os("CARGO_MANIFEST_DIR") {
            Some(folder) if imports.has_any() => Layout::read(Path::new(&folder)),
            _ => Layout::default(),
        };
        rerun_if_changed(layout.files());
        // `include_agent!` needs the package's own name. That of its module can differ, as in `r#type.v1`.
        let packages: BTreeSet<_> = generated.map(|(_, file)| file.package().to_owned()).collect();
        let with_maps = files.iter().flat_map(|(_, file)| messages_with_maps(file)).collect();
        // Includes files whose Rust code exists elsewhere: which traits a message can derive depends on the
        // messages in its fields.
        let modules = self.config(agents, with_maps).generate(files);
        let modules = modules.map_err(|error| Error::Write { path: out_dir.clone(), error })?;
        for package in &packages {
            let name = if package.is_empty() { "_" } else { package };
            write(&format!("{name}.rs"), imports.text_of(&module_of(package), &modules, &layout).as_bytes())?;
        }
        Ok(())
    }

    fn config(&self, agents: Agents, with_maps: Vec<String>) -> prost_build::Config {
        let mut config = prost_build::Config::new();
        config
            .btree_map(["."])
            .prost_path("::afdg_agent::prost")
            .prost_types_path("::afdg_agent::prost_types")
            .extern_path(".afdg.HttpRequest", "::afdg_agent::HttpRequest")
            .extern_path(".afdg.HttpResponse", "::afdg_agent::HttpResponse")
            .extern_path(".afdg.Record", "::afdg_agent::Record")
            .extern_path(".afdg.Record.Header", "::afdg_agent::RecordHeader")
            .type_attribute(".", generate::ALLOW)
            .service_generator(Box::new(AgentGenerator::new(agents)));
        // For messages with an ordered map, the `Debug` derived by prost refers to the crate `prost`, on
        // which an agent crate need not depend.
        config.skip_debug(&with_maps);
        // `Context::publish` names the message in a header.
        config.enable_type_names();
        for message in with_maps {
            config.type_attribute(message, "#[derive(::core::fmt::Debug)]");
        }
        for (package, rust_path) in &self.extern_paths {
            config.extern_path(format!(".{package}"), rust_path);
        }
        config
    }

    fn is_generated(&self, package: &str) -> bool {
        !is_shipped(package) && !self.is_extern(package)
    }

    fn is_extern(&self, package: &str) -> bool {
        self.extern_paths.iter().any(|(known, _)| known == package)
    }
}

/// Returns the paths of the file's top-level messages that contain a map field at any depth.
fn messages_with_maps(file: &FileDescriptorProto) -> Vec<String> {
    fn has_map(message: &DescriptorProto) -> bool {
        let is_entry = message.options.as_ref().is_some_and(|options| options.map_entry());
        is_entry || message.nested_type.iter().any(has_map)
    }
    let package = if file.package().is_empty() { String::new() } else { format!(".{}", file.package()) };
    let messages = file.message_type.iter().filter(|message| has_map(message));
    messages.map(|message| format!("{package}.{}", message.name())).collect()
}

/// Returns `true` for packages that come with this crate or with protobuf.
fn is_shipped(package: &str) -> bool {
    package == "afdg" || package == "google.protobuf"
}

fn descriptors_file(package: &str) -> String {
    format!("{package}.descriptors.bin")
}

fn module_of(package: &str) -> Module {
    Module::from_protobuf_package_name(package)
}

#[allow(clippy::print_stdout, reason = "this is how a build script tells cargo")]
fn rerun_if_changed<'a>(files: impl IntoIterator<Item = &'a Path>) {
    for path in files {
        println!("cargo:rerun-if-changed={}", path.display());
    }
}

/// Why no code was generated. `{}` and `{:?}` print the same text, since build scripts report
/// errors with `{:?}`.
#[derive(thiserror::Error)]
#[allow(missing_docs, reason = "each variant's message describes it")]
pub enum Error {
    #[error("{0}")]
    Proto(String),
    #[error("the descriptors can't be read: {0}. Create them with `protoc --include_imports` or `buf build`")]
    Descriptors(String),
    #[error("{file} can't be translated to proto3: {problem}")]
    Edition { file: String, problem: String },
    #[error(
        "{field} is marked (afdg.key) but is {kind}; an agent's key is a plain string field: \
         not optional, repeated or in a oneof"
    )]
    KeyNotString { field: String, kind: String },
    #[error(
        "{field} is marked (afdg.key), but {message} is not a request of an agent's method: it is only \
         nested in the request {request}, where the option has no effect. Mark a string field of {request} \
         itself"
    )]
    KeyInside { field: String, message: String, request: String },
    #[error("{message} marks both '{first}' and '{second}' as (afdg.key); a request has one key")]
    KeyTwice { message: String, first: String, second: String },
    #[error("{service} sets {option} to {given}; the maximum is {max}")]
    OptionTooLarge { service: String, option: &'static str, given: u32, max: u32 },
    #[error(
        "{service} sets (afdg.reentrant) to {given}, which this version does not support; use CALL_CHAIN"
    )]
    UnknownReentrancy { service: String, given: i32 },
    #[error(
        "{method} streams its {streamed}; an agent's method takes one request, and only responses can stream"
    )]
    Streaming { method: String, streamed: &'static str },
    #[error("the service {service} is an agent type but has no package; add `package ...;` to {file}")]
    NoPackage { service: String, file: String },
    #[error("OUT_DIR is not set; call this from a build script, or set Builder::out_dir")]
    NoOutDir,
    #[error("{path} can't be read: {error}", path = path.display())]
    Read { path: PathBuf, error: std::io::Error },
    #[error("{path} can't be written: {error}", path = path.display())]
    Write { path: PathBuf, error: std::io::Error },
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn proto_error(error: protox::Error) -> Error {
    // Only the `Debug` output of this error contains the file, line and column.
    let text = format!("{error:?}");
    let hint = "; for files with an edition, create a descriptor set with protoc or buf, and pass it to \
                compile_descriptors";
    let is_of_edition = text.contains("found 'edition'");
    Error::Proto(text + if is_of_edition { hint } else { "" })
}

#[cfg(test)]
mod tests;
