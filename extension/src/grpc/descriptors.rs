//! The files that server reflection returns: those of the public services and of all agent types.
//!
//! Each agent type comes with a self-contained set of files, created by its author's compiler. Clients load
//! the files of several types into one pool, in which file names and symbols must be unique. So:
//!
//! - Files that declare the same symbols are served as one, the most complete of them. Two programs can
//!   contain the same import in different versions.
//! - If files with the same name declare different symbols, all but the first are renamed, also in the files
//!   that import them.
//!
//! Apart from names, the bytes of the files are passed through. Decoding and encoding them would drop options
//! that are unknown to this program.

use afdg_catalog_client::TypeInfo;
use afdg_proto::wire::{self, Value};
use prost::Message;
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

/// Field numbers of `FileDescriptorProto`.
const NAME: u32 = 1;
const DEPENDENCY: u32 = 3;

#[derive(Default)]
pub(crate) struct Descriptors {
    services: BTreeSet<String>,
    files: Vec<File>,
    by_name: BTreeMap<String, usize>,
    /// Index of the file that declares a symbol, by the symbol's full name.
    symbols: BTreeMap<String, usize>,
    extensions: BTreeMap<String, BTreeMap<i32, usize>>,
}

struct File {
    bytes: Vec<u8>,
    imports: Vec<usize>,
}

/// A file in one of the sets.
struct Brought<'a> {
    /// Index of the file's set.
    set: usize,
    bytes: &'a [u8],
    file: FileDescriptorProto,
    /// Full names of the file's top-level declarations.
    declares: BTreeSet<String>,
}

impl<'a> Brought<'a> {
    fn new(set: usize, bytes: &'a [u8]) -> Option<Self> {
        let file = FileDescriptorProto::decode(bytes).ok()?;
        let names = (file.service.iter().map(|one| one.name()))
            .chain(file.message_type.iter().map(|one| one.name()))
            .chain(file.enum_type.iter().map(|one| one.name()))
            .chain(file.extension.iter().map(|one| one.name()));
        let declares = names.map(|name| join(file.package(), name)).collect();
        Some(Self { set, bytes, file, declares })
    }

    /// Returns a rank for files that declare the same symbols. If they declare equally many, the larger file
    /// has more fields.
    fn richness(&self) -> (usize, usize) {
        (self.declares.len(), self.bytes.len())
    }
}

/// The files to serve, selected from all sets.
#[derive(Default)]
struct Chosen<'a> {
    files: Vec<Brought<'a>>,
    declared_by: BTreeMap<String, usize>,
    /// Index in `files`, by set and file name.
    indices: BTreeMap<(usize, String), usize>,
}

impl<'a> Chosen<'a> {
    fn add(&mut self, file: Brought<'a>) {
        let at = (file.set, file.file.name().to_owned());
        let index = self.same(&file).unwrap_or(self.files.len());
        for name in &file.declares {
            self.declared_by.entry(name.clone()).or_insert(index);
        }
        match self.files.get_mut(index) {
            None => self.files.push(file),
            Some(known) if known.richness() < file.richness() => *known = file,
            Some(_) => {}
        }
        self.indices.insert(at, index);
    }

    /// Returns the index of a file whose declarations are a subset or a superset of those of `file`.
    fn same(&self, file: &Brought<'_>) -> Option<usize> {
        if file.declares.is_empty() {
            return self.files.iter().position(|known| known.bytes == file.bytes);
        }
        let index = *file.declares.iter().find_map(|name| self.declared_by.get(name))?;
        let known = &self.files.get(index)?.declares;
        (known.is_subset(&file.declares) || file.declares.is_subset(known)).then_some(index)
    }
}

impl Descriptors {
    /// Combines the files of all sets. `public` contains encoded `FileDescriptorSet`s, of which all services
    /// are listed. From the set of an agent type, only the type itself is listed.
    pub(crate) fn new(public: &[&[u8]], types: &BTreeMap<String, Arc<TypeInfo>>) -> Self {
        let (mut all, mut chosen) = (Self::default(), Chosen::default());
        let sets = public.iter().copied().chain(types.values().map(|info| info.descriptors.as_ref()));
        for (set, encoded) in sets.enumerate() {
            for field in wire::fields(encoded) {
                // The catalog has validated the set. An invalid file would only be missing here.
                let Ok(wire::Field { number: 1, value: Value::Bytes(bytes), .. }) = field else { continue };
                let Some(brought) = Brought::new(set, bytes) else { continue };
                if set < public.len() {
                    let services = brought.file.service.iter();
                    all.services.extend(services.map(|one| join(brought.file.package(), one.name())));
                }
                chosen.add(brought);
            }
        }
        all.services.extend(types.keys().cloned());
        all.serve(&chosen);
        all
    }

    fn serve(&mut self, chosen: &Chosen<'_>) {
        let mut names: Vec<String> = Vec::with_capacity(chosen.files.len());
        for (index, brought) in chosen.files.iter().enumerate() {
            let mut name = brought.file.name().to_owned();
            while self.by_name.contains_key(&name) {
                // Files with the same name usually have different packages.
                name = format!("{}/{name}", brought.file.package());
            }
            self.by_name.insert(name.clone(), index);
            names.push(name);
        }
        for (index, brought) in chosen.files.iter().enumerate() {
            let found = |import: &String| chosen.indices.get(&(brought.set, import.clone())).copied();
            let renamed = |import: &str| Some(names.get(found(&import.to_owned())?)?.as_str());
            let bytes = with_names(brought.bytes, names.get(index).map(String::as_str), renamed);
            let imports = brought.file.dependency.iter().filter_map(found).collect();
            self.files.push(File { bytes, imports });
            self.index(&brought.file, index);
        }
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = &str> {
        self.services.iter().map(String::as_str)
    }

    pub(crate) fn file_by_name(&self, name: &str) -> Option<Vec<Vec<u8>>> {
        self.by_name.get(name).map(|index| self.with_imports(*index))
    }

    pub(crate) fn file_with_symbol(&self, symbol: &str) -> Option<Vec<Vec<u8>>> {
        self.symbols.get(symbol.trim_start_matches('.')).map(|index| self.with_imports(*index))
    }

    pub(crate) fn file_with_extension(&self, extended: &str, number: i32) -> Option<Vec<Vec<u8>>> {
        let index = self.extensions.get(extended.trim_start_matches('.'))?.get(&number)?;
        Some(self.with_imports(*index))
    }

    /// Returns the numbers of a message's extensions, or `None` if the message is unknown.
    pub(crate) fn extension_numbers(&self, extended: &str) -> Option<Vec<i32>> {
        let extended = extended.trim_start_matches('.');
        match self.extensions.get(extended) {
            Some(numbers) => Some(numbers.keys().copied().collect()),
            None => self.symbols.contains_key(extended).then(Vec::new),
        }
    }

    /// Returns the file and all of its imports, each once, so that a client needs no further request.
    fn with_imports(&self, index: usize) -> Vec<Vec<u8>> {
        let (mut seen, mut to_visit) = (BTreeSet::from([index]), VecDeque::from([index]));
        let mut files = Vec::new();
        while let Some(file) = to_visit.pop_front().and_then(|index| self.files.get(index)) {
            files.push(file.bytes.clone());
            to_visit.extend(file.imports.iter().filter(|import| seen.insert(**import)));
        }
        files
    }

    fn index(&mut self, file: &FileDescriptorProto, at: usize) {
        let package = file.package();
        for service in &file.service {
            let name = join(package, service.name());
            for method in &service.method {
                self.symbol(join(&name, method.name()), at);
            }
            self.symbol(name, at);
        }
        for message in &file.message_type {
            self.index_message(package, message, at);
        }
        for one in &file.enum_type {
            self.index_enum(package, one, at);
        }
        self.index_extensions(package, &file.extension, at);
    }

    fn index_message(&mut self, scope: &str, message: &DescriptorProto, at: usize) {
        // The recursion is limited, because decoding has limited the nesting depth.
        let name = join(scope, message.name());
        for field in &message.field {
            self.symbol(join(&name, field.name()), at);
        }
        for oneof in &message.oneof_decl {
            self.symbol(join(&name, oneof.name()), at);
        }
        for nested in &message.nested_type {
            self.index_message(&name, nested, at);
        }
        for nested in &message.enum_type {
            self.index_enum(&name, nested, at);
        }
        self.index_extensions(&name, &message.extension, at);
        self.symbol(name, at);
    }

    /// Enum values are declared beside their enum, not inside it.
    fn index_enum(&mut self, scope: &str, one: &EnumDescriptorProto, at: usize) {
        for value in &one.value {
            self.symbol(join(scope, value.name()), at);
        }
        self.symbol(join(scope, one.name()), at);
    }

    fn index_extensions(&mut self, scope: &str, fields: &[FieldDescriptorProto], at: usize) {
        for field in fields {
            self.symbol(join(scope, field.name()), at);
            let extended = field.extendee().trim_start_matches('.').to_owned();
            let numbers = self.extensions.entry(extended).or_default();
            numbers.entry(field.number()).or_insert(at);
        }
    }

    fn symbol(&mut self, name: String, at: usize) {
        self.symbols.entry(name).or_insert(at);
    }
}

fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

/// Changes the name of an encoded file and the names of its imports. `None` keeps a name.
fn with_names<'a>(bytes: &[u8], name: Option<&'a str>, import: impl Fn(&str) -> Option<&'a str>) -> Vec<u8> {
    let mut renamed = Vec::with_capacity(bytes.len());
    for field in wire::fields(bytes).map_while(Result::ok) {
        let new = match (field.number, field.value) {
            (NAME, Value::Bytes(_)) => name,
            (DEPENDENCY, Value::Bytes(old)) => std::str::from_utf8(old).ok().and_then(&import),
            _ => None,
        };
        match new {
            Some(new) => wire::put_bytes_field(&mut renamed, field.number, new.as_bytes()),
            None => renamed.extend_from_slice(field.encoded),
        }
    }
    renamed
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use prost_reflect::DescriptorPool;

    const ACCOUNT: &str = r#"
        syntax = "proto3";
        package bank.v1;
        import "money.proto";
        import "google/protobuf/descriptor.proto";
        extend google.protobuf.FieldOptions { string hint = 50999; }
        service Account { rpc Deposit(DepositRequest) returns (Money); }
        service Helper { rpc Help(Money) returns (Money); }
        message DepositRequest {
            string account = 1 [(hint) = "the key"];
            message Inner { enum Kind { KIND_UNSPECIFIED = 0; } }
        }
    "#;
    const MONEY: &str = r#"syntax = "proto3"; package bank.v1; message Money { int64 cents = 1; }"#;

    /// Source files by name. The first one is compiled.
    struct Sources(&'static [(&'static str, &'static str)]);

    impl protox::file::FileResolver for Sources {
        fn open_file(&self, name: &str) -> Result<protox::file::File, protox::Error> {
            match self.0.iter().find(|(known, _)| *known == name) {
                Some((_, source)) => protox::file::File::from_source(name, source),
                None => protox::file::GoogleFileResolver::new().open_file(name),
            }
        }
    }

    /// Returns the encoded descriptor set of an agent type.
    fn set_of(files: &'static [(&'static str, &'static str)]) -> Vec<u8> {
        let mut compiler = protox::Compiler::with_file_resolver(Sources(files));
        compiler.include_imports(true).open_file(files[0].0).unwrap();
        compiler.encode_file_descriptor_set()
    }

    type Types = [(&'static str, &'static [(&'static str, &'static str)])];

    fn descriptors_of(types: &Types) -> Descriptors {
        let info = |name: &str, files| TypeInfo {
            name: name.to_owned(),
            descriptors: set_of(files).into(),
            methods: BTreeMap::new(),
            limits: Default::default(),
        };
        let types = types.iter().map(|(name, files)| ((*name).to_owned(), Arc::new(info(name, files))));
        Descriptors::new(&[afdg_proto::PUBLIC_DESCRIPTORS], &types.collect())
    }

    /// Returns descriptors with options that only their author knows.
    pub(crate) fn descriptors() -> Descriptors {
        descriptors_of(&[("bank.v1.Account", &[("account.proto", ACCOUNT), ("money.proto", MONEY)])])
    }

    /// Returns the pool of a client that has requested all services.
    fn pool_of(descriptors: &Descriptors) -> DescriptorPool {
        let mut files = BTreeMap::new();
        for service in descriptors.services() {
            for bytes in descriptors.file_with_symbol(service).unwrap() {
                let file = FileDescriptorProto::decode(&*bytes).unwrap();
                assert_eq!(descriptors.file_by_name(file.name()).unwrap()[0], bytes, "{}", file.name());
                files.insert(file.name().to_owned(), file);
            }
        }
        let mut pool = DescriptorPool::new();
        pool.add_file_descriptor_protos(files.into_values()).unwrap();
        pool
    }

    #[test]
    fn types_whose_files_have_the_same_names_fit_one_pool() {
        const BANK: &str = r#"syntax = "proto3"; package bank.v1; import "types.proto"; import "shared.proto";
            service Account { rpc Get(Key) returns (shared.Time); }"#;
        const SHOP: &str = r#"syntax = "proto3"; package shop.v1; import "types.proto"; import "shared.proto";
            service Cart { rpc Get(Key) returns (shared.Time); rpc Zone(Key) returns (shared.Zone); }"#;
        let descriptors = descriptors_of(&[
            (
                "bank.v1.Account",
                &[
                    ("agent.proto", BANK),
                    (
                        "types.proto",
                        r#"syntax = "proto3"; package bank.v1; message Key { string iban = 1; }"#,
                    ),
                    ("shared.proto", r#"syntax = "proto3"; package shared; message Time { int64 ms = 1; }"#),
                ],
            ),
            (
                "shop.v1.Cart",
                &[
                    ("agent.proto", SHOP),
                    (
                        "types.proto",
                        r#"syntax = "proto3"; package shop.v1; message Key { string cart = 1; }"#,
                    ),
                    // A newer version of the file in the other type's set.
                    (
                        "shared.proto",
                        r#"syntax = "proto3"; package shared;
                        message Time { int64 ms = 1; string zone = 2; } message Zone { string name = 1; }"#,
                    ),
                ],
            ),
        ]);
        let pool = pool_of(&descriptors);
        for (service, field) in [("bank.v1.Account", "iban"), ("shop.v1.Cart", "cart")] {
            let get = pool.get_service_by_name(service).unwrap().methods().next().unwrap();
            assert!(get.input().get_field_by_name(field).is_some(), "{service}");
            assert!(get.output().get_field_by_name("zone").is_some(), "{service}");
        }
        assert!(pool.get_service_by_name("afdg.v1.Grid").is_some());
    }

    #[test]
    fn types_and_public_services_are_listed() {
        let descriptors = descriptors();
        assert_eq!(
            descriptors.services().collect::<Vec<_>>(),
            ["afdg.v1.Grid", "afdg.v1.Topics", "bank.v1.Account"]
        );
    }

    #[test]
    fn a_symbol_brings_its_file_unchanged_with_all_imports() {
        let descriptors = descriptors();
        for symbol in [
            "bank.v1.Account",
            "bank.v1.Account.Deposit",
            "bank.v1.DepositRequest.Inner.Kind",
            "bank.v1.DepositRequest.Inner.KIND_UNSPECIFIED",
            "bank.v1.DepositRequest.account",
            "bank.v1.hint",
        ] {
            let files = descriptors.file_with_symbol(symbol).unwrap();
            assert_eq!(files.len(), 3, "{symbol}");
            let mut set = Vec::new();
            files.iter().rev().for_each(|file| wire::put_bytes_field(&mut set, 1, file));
            let pool = DescriptorPool::decode(set.as_slice()).unwrap();
            let message = pool.get_message_by_name("bank.v1.DepositRequest").unwrap();
            let hint = pool.get_extension_by_name("bank.v1.hint").unwrap();
            let options = message.get_field(1).unwrap().options();
            assert_eq!(options.get_extension(&hint).as_str(), Some("the key"));
        }
        assert!(descriptors.file_with_symbol("bank.v1.Nothing").is_none());
        assert_eq!(descriptors.file_by_name("money.proto").unwrap().len(), 1);
        assert!(descriptors.file_by_name("nothing.proto").is_none());
    }

    #[test]
    fn extensions_are_found_by_what_they_extend() {
        let descriptors = descriptors();
        let options = "google.protobuf.FieldOptions";
        assert_eq!(descriptors.extension_numbers(options), Some(vec![50999]));
        assert_eq!(descriptors.extension_numbers("bank.v1.Money"), Some(vec![]));
        assert_eq!(descriptors.extension_numbers("bank.v1.Nothing"), None);
        assert!(descriptors.file_with_extension(options, 50999).is_some());
        assert!(descriptors.file_with_extension(options, 1).is_none());
    }
}
