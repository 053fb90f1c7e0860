//! Compiles `.proto` files, and reads their agent types. Agents in other languages share this code, so that a file
//! describes the same type in all of them.

use crate::{Error, declarations};
pub use crate::{
    agents::{AgentType, Agents, Key, Method, Stream},
    declarations::{list, option, text},
};
use prost_reflect::{
    DescriptorPool, FileDescriptor,
    prost::{
        Message,
        encoding::{DecodeContext, WireType, decode_key, encode_key, encode_varint, skip_field},
    },
    prost_types::{FileDescriptorProto, SourceCodeInfo, source_code_info::Location},
};
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};
use std::collections::BTreeSet;

/// The built-in options. The file is a link, which `cargo package` replaces with a copy.
pub const OPTIONS_PROTO: &str = include_str!("../options.proto");
/// The name by which files import the built-in options.
pub const OPTIONS_PROTO_NAME: &str = "afdg/options.proto";

/// Returns a compiler for the author's files, the built-in options and protobuf's own files.
pub fn compiler(sources: impl IntoIterator<Item = impl FileResolver + 'static>) -> protox::Compiler {
    let mut resolver = ChainFileResolver::new();
    // Added first, so that an outdated copy in an author's folder can't replace the built-in file.
    resolver.add(Shipped);
    for source in sources {
        resolver.add(source);
    }
    resolver.add(GoogleFileResolver::new());
    let mut compiler = protox::Compiler::with_file_resolver(resolver);
    compiler.include_imports(true).include_source_info(true);
    compiler
}

/// Returns the agent types in `pool`, except those of packages for which `is_extern` returns `true`.
/// Fails if one of them is invalid.
pub fn read_agents(pool: &DescriptorPool, is_extern: impl Fn(&str) -> bool) -> Result<Agents, Error> {
    let agents = Agents::read(pool, &is_extern)?;
    declarations::check(pool, &agents, is_extern)?;
    Ok(agents)
}

/// Encodes a `FileDescriptorSet` of these files and all of their imports. The author's files keep the comments above their
/// definitions, unless the set would become large.
pub fn descriptors(pool: &DescriptorPool, files: &BTreeSet<String>) -> Vec<u8> {
    /// Half of what the catalog stores for a type.
    const COMMENTED_BYTES_MAX: usize = 512 * 1024;
    let encode = |has_comments| {
        let (mut added, mut set) = (BTreeSet::new(), Vec::new());
        for file in files.iter().filter_map(|name| pool.get_file_by_name(name)) {
            add_file(&file, has_comments, &mut added, &mut set);
        }
        set
    };
    Some(encode(true)).filter(|set| set.len() <= COMMENTED_BYTES_MAX).unwrap_or_else(|| encode(false))
}

/// The bytes of each file come from the pool, because `prost-types` does not support extensions and would drop the options.
fn add_file(file: &FileDescriptor, has_comments: bool, added: &mut BTreeSet<String>, set: &mut Vec<u8>) {
    if !added.insert(file.name().to_owned()) {
        return;
    }
    for import in file.dependencies() {
        add_file(&import, has_comments, added, set);
    }
    let mut bytes = without_comments(&file.encode_to_vec());
    if has_comments && !file.name().starts_with("google/") && file.name() != OPTIONS_PROTO_NAME {
        bytes.extend(leading_comments(file.file_descriptor_proto()).encode_to_vec());
    }
    encode_key(1, WireType::LengthDelimited, set);
    encode_varint(bytes.len() as u64, set);
    set.extend(bytes);
}

/// Returns a file with nothing but the comments above the definitions. Their positions are left out.
fn leading_comments(file: &FileDescriptorProto) -> FileDescriptorProto {
    let all = file.source_code_info.iter().flat_map(|info| &info.location);
    let commented = all.filter(|location| location.leading_comments.is_some()).map(|location| Location {
        path: location.path.clone(),
        span: vec![0; 3],
        leading_comments: Some(location.leading_comments().replace('\r', "")),
        ..Location::default()
    });
    let info = SourceCodeInfo { location: commented.collect() };
    FileDescriptorProto {
        source_code_info: Some(info).filter(|info| !info.location.is_empty()),
        ..Default::default()
    }
}

/// Removes the `source_code_info` from an encoded `FileDescriptorProto`.
fn without_comments(file: &[u8]) -> Vec<u8> {
    const SOURCE_CODE_INFO: u32 = 9;
    let (mut rest, mut kept) = (file, Vec::new());
    while !rest.is_empty() {
        let field = rest;
        let Ok((number, wire_type)) = decode_key(&mut rest) else { break };
        if skip_field(wire_type, number, &mut rest, DecodeContext::default()).is_err() {
            break;
        }
        if number != SOURCE_CODE_INFO {
            kept.extend(&field[..field.len() - rest.len()]);
        }
    }
    kept
}

/// Resolves `afdg/options.proto` to the version with which this crate was built.
struct Shipped;

impl FileResolver for Shipped {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match name {
            OPTIONS_PROTO_NAME => File::from_source(name, OPTIONS_PROTO),
            _ => Err(protox::Error::file_not_found(name)),
        }
    }
}

/// Returns `true` if the method has the option `(afdg.transaction)`.
pub fn is_transaction(method: &prost_reflect::MethodDescriptor) -> bool {
    has_flag(method, "afdg.transaction")
}

/// Returns `true` if the method has the option `(afdg.internal_method)`.
pub fn is_internal(method: &prost_reflect::MethodDescriptor) -> bool {
    has_flag(method, "afdg.internal_method")
}

fn has_flag(method: &prost_reflect::MethodDescriptor, name: &str) -> bool {
    let option = method.parent_pool().get_extension_by_name(name);
    option.is_some_and(|option| method.options().get_extension(&option).as_bool() == Some(true))
}
