//! Quoting in unfinished command lines.

/// The words of a line, without their quoting. Nothing is expanded.
#[derive(Debug, Default)]
pub struct Words {
    pub finished: Vec<String>,
    /// The word at the cursor.
    pub last: String,
    open_quote: Option<char>,
}

impl Words {
    pub fn of(line: &str) -> Self {
        let (mut words, mut is_in_word) = (Self::default(), false);
        let mut characters = line.chars().peekable();
        while let Some(c) = characters.next() {
            match (words.open_quote, c) {
                (None, '\\') if characters.next_if_eq(&'\n').is_some() => continue,
                (None, ' ' | '\t' | '\n') => {
                    if std::mem::take(&mut is_in_word) {
                        words.finished.push(std::mem::take(&mut words.last));
                    }
                    continue;
                }
                (None, '\'' | '"') => words.open_quote = Some(c),
                (Some(quote), _) if quote == c => words.open_quote = None,
                (None | Some('"'), '\\') => words.last.extend(characters.next()),
                _ => words.last.push(c),
            }
            is_in_word = true;
        }
        words
    }

    /// Returns the quoted text that extends the last word to `word` in bash.
    pub fn continuation(&self, word: &str) -> Option<String> {
        let rest = word.strip_prefix(&self.last)?;
        let escape = |c: char| {
            let is_safe = !c.is_ascii() || c.is_ascii_alphanumeric() || "-_./=:@,+".contains(c);
            (!is_safe).then_some('\\').into_iter().chain([c])
        };
        match self.open_quote {
            None => Some(rest.chars().flat_map(escape).collect()),
            // Bash adds and removes quotes at the ends of a candidate, so escapes within quotes are not reliable.
            Some('"') if rest.contains(['"', '$', '`', '\\', '!']) => None,
            Some('\'') if rest.contains('\'') => None,
            Some(_) => Some(rest.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_cannot_leave_its_quotes() {
        let words = Words::of("afdg  '' a\\ b \\\n \"c d");
        assert_eq!(words.finished, ["afdg", "", "a b"]);
        assert_eq!(words.continuation("c d e").as_deref(), Some(" e"));
        assert_eq!(words.continuation("c d$(id)"), None);
        assert_eq!(Words::of("afdg 'a").continuation("a';id"), None);
    }
}
