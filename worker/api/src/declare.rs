//! Writes Python and TypeScript declarations for the agent types of `.proto` files, so that programs can call them.
//!
//! Calls have no key and no cursor among their fields, because the SDKs pass both separately.

mod outline;
mod python;
#[cfg(test)]
mod tests;
mod typescript;

use crate::{ApiError, GENERATED_MARK, Protos};
use outline::Outline;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Python,
    TypeScript,
}

impl Language {
    /// Returns the start of the files that [`declare`] writes.
    pub fn mark(self) -> String {
        let mark = format!("{GENERATED_MARK} from");
        if self == Self::Python { mark.replace("//", "#") } else { mark }
    }
}

/// Returns a module that declares the agent types and messages of `files`, and the messages that these contain.
///
/// `files` are named as in imports, such as `bank/v1/bank.proto`.
pub fn declare(protos: &Protos, files: &[String], language: Language) -> Result<String, ApiError> {
    let outline = Outline::of(protos, files)?;
    let sources: Vec<_> = files.iter().map(|file| file.escape_debug().to_string()).collect();
    let header = format!("{} {}. Don't edit it.\n", language.mark(), sources.join(", "));
    Ok(match language {
        Language::Python => header + &python::module(&outline),
        Language::TypeScript => header + &typescript::module(&outline),
    })
}
