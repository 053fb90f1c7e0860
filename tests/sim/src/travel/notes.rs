//! The notes of a trip. Their order in an agent's log is that of their turns, so it shows whether a named send took effect
//! after it was replaced or cancelled.

use super::v1::Note;
use anyhow::{Result, ensure};

/// The handler's own notes, in order. It replaces [`REPLACED`] in the turn of the second one, and cancels [`CANCELLED`] in
/// that of the third one.
pub const BEGUN: &str = "begun";
pub const WAITED: &str = "waited";
pub const CLOSED: &str = "closed";
pub const ENDED: &str = "ended";
/// Notes of named sends.
pub const REPLACED: &str = "replaced";
pub const REPLACEMENT: &str = "replacement";
pub const CANCELLED: &str = "cancelled";
/// The note of a send that is refused for good, and that of the next send to the same agent.
pub const REFUSED: &str = "refused";
pub const SENT: &str = "sent";

/// Checks the notes of a trip that has ended. Returns a note that has not arrived yet, if there is one.
pub fn check(trip: u64, log: &[Note]) -> Result<Option<&'static str>> {
    let notes: Vec<&str> =
        log.iter().filter(|note| note.trip == trip).map(|note| note.text.as_str()).collect();
    let at = |text: &str| notes.iter().position(|note| *note == text);
    let is_unique = (0..notes.len()).all(|index| at(notes[index]) == Some(index));
    ensure!(is_unique, "trip {trip} has a note twice: {notes:?}");
    ensure!(at(REFUSED).is_none(), "a refused send of trip {trip} has taken effect");
    let has_own = [BEGUN, WAITED, CLOSED, ENDED].into_iter().all(|text| at(text).is_some());
    ensure!(has_own, "trip {trip} has ended with the notes {notes:?}");
    let order = [
        (BEGUN, WAITED),
        (WAITED, CLOSED),
        (CLOSED, ENDED),
        (REPLACED, WAITED),
        (WAITED, REPLACEMENT),
        (CANCELLED, CLOSED),
    ];
    for (earlier, later) in order {
        let is_in_order = at(earlier).zip(at(later)).is_none_or(|(first, second)| first < second);
        ensure!(is_in_order, "trip {trip} has '{earlier}' after '{later}': {notes:?}");
    }
    Ok([REPLACEMENT, SENT].into_iter().find(|text| at(text).is_none()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(texts: &str) -> Result<Option<&'static str>> {
        let note = |text: &str| Note { trip: 1, text: text.to_owned(), ..Note::default() };
        check(1, &texts.split(' ').map(note).collect::<Vec<_>>())
    }

    #[test]
    fn a_named_send_takes_effect_once_and_only_until_it_is_withdrawn() {
        assert_eq!(checked("begun replaced waited cancelled replacement closed ended sent").unwrap(), None);
        assert_eq!(checked("begun waited closed ended sent").unwrap(), Some(REPLACEMENT));
        for (texts, expected) in [
            ("begun waited replaced closed ended", "'replaced' after 'waited'"),
            ("begun waited closed cancelled ended", "'cancelled' after 'closed'"),
            ("begun waited closed ended replacement replacement", "twice"),
            ("begun waited closed ended refused", "a refused send"),
            ("begun waited closed", "has ended with"),
        ] {
            let error = checked(texts).unwrap_err().to_string();
            assert!(error.contains(expected), "{texts}: {error}");
        }
    }
}
