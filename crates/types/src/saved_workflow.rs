//! A waiting message as a file, against which new code can be tried.

use crate::{AgentRef, MessageId, Origin, encoding};
use bytes::Bytes;
use data_encoding::BASE64;

/// The first line of a file.
const TITLE: &str = "afdg workflow 1";
const VERSION: u8 = 1;
/// Characters per line of the content.
const LINE_CHARS: usize = 76;

/// A suspended message with everything that its handler has learned so far.
#[derive(Clone, Debug, PartialEq)]
pub struct SavedWorkflow {
    pub agent: AgentRef,
    /// The method as the agent type declares it.
    pub method: String,
    pub message_id: MessageId,
    /// The version of the agent type that has run the handler.
    pub version: Option<u32>,
    pub origin: Origin,
    /// A journal that needs no notes.
    pub journal: Bytes,
}

impl SavedWorkflow {
    /// Returns the text of the file: the title, a line for people, and the content in Base64.
    pub fn to_text(&self) -> Result<String, encoding::EncodeError> {
        let Self { agent, method, message_id, version, origin, journal } = self;
        let content = encoding::encode(
            VERSION,
            &(agent, method, message_id, version, origin.with_trace(None), journal),
        )?;
        let lines = content.chunks(LINE_CHARS / 4 * 3).map(|line| BASE64.encode(line) + "\n");
        Ok(format!(
            "{TITLE}\n# {method} of {}, message {message_id}\n{}",
            agent.as_str().escape_debug(),
            String::from_iter(lines)
        ))
    }

    /// Reads a file. Editors and version control may have changed its line ends, or added a byte order mark.
    pub fn from_text(text: &str) -> Result<Self, String> {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        if lines.next() != Some(TITLE) {
            return Err(format!(
                "this is no saved workflow, which begins with '{TITLE}'; run 'afdg message save'"
            ));
        }
        let damaged =
            |error: &dyn std::fmt::Display| format!("the saved workflow is damaged or incomplete: {error}");
        let content = BASE64.decode(String::from_iter(lines).as_bytes()).map_err(|error| damaged(&error))?;
        let (agent, method, message_id, version, origin, journal) =
            encoding::decode(VERSION, "its content", &content).map_err(|error| damaged(&error))?;
        Ok(Self { agent, method, message_id, version, origin, journal })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_reads_alike_after_an_editor_and_says_when_it_is_cut() {
        let saved = SavedWorkflow {
            agent: AgentRef::new("a.B", "山田 1").unwrap(),
            method: "Book".to_owned(),
            message_id: MessageId::from_router(1, 2),
            version: Some(3),
            origin: Origin::new(Some("cert:ann".into()), Default::default()).unwrap(),
            journal: vec![7; 200].into(),
        };
        let text = saved.to_text().unwrap();
        assert_eq!(SavedWorkflow::from_text(&text), Ok(saved.clone()));
        assert_eq!(
            SavedWorkflow::from_text(&format!("\u{feff}{}\r\n", text.replace('\n', " \r\n\r\n"))),
            Ok(saved)
        );
        assert!(SavedWorkflow::from_text(&text[..text.len() - 80]).unwrap_err().contains("incomplete"));
        assert!(SavedWorkflow::from_text("{}").unwrap_err().contains("afdg message save"));
    }
}
