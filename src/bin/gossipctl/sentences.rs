//! Splits a message into its sentences, so that each remedy can have a line of its own.
//!
//! In the API, a message is one line. A semicolon or a full stop separates its remedies, and the likeliest remedy comes first.

/// The sentences of a text, without the marks between them. Commands in quotes and remarks in parentheses stay whole.
fn sentences(text: &str) -> Vec<String> {
    let (mut all, mut sentence) = (Vec::new(), Vec::new());
    let (mut quote, mut depth) = (None, 0_usize);
    let mut words = text.split(' ').peekable();
    while let Some(word) = words.next() {
        // An apostrophe, as in "node's", opens no quotation.
        let mut is_start = true;
        for letter in word.chars() {
            match (quote, letter) {
                (Some(open), _) if open == letter => quote = None,
                (None, '\'' | '"') if is_start => quote = Some(letter),
                (None, '(') => depth += 1,
                (None, ')') => depth = depth.saturating_sub(1),
                _ => {}
            }
            is_start = !letter.is_alphanumeric();
        }
        let last_word = words.peek().filter(|_| quote.is_none() && depth == 0).and_then(|next| {
            word.strip_suffix(';').or_else(|| word.strip_suffix('.').filter(|_| next.starts_with(char::is_uppercase)))
        });
        sentence.push(last_word.unwrap_or(word));
        if last_word.is_some() || words.peek().is_none() {
            all.push(std::mem::take(&mut sentence).join(" "));
        }
    }
    all
}

/// A line for each sentence. All lines but the first are indented.
pub(crate) fn on_lines(text: &str, indent: usize) -> String {
    sentences(text).join(&format!("\n{:indent$}", ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_split_between_remedies_and_not_within_commands() {
        for (text, expected) in [
            ("", &[""][..]),
            ("start a; if it is gone, run 'rm a'", &["start a", "if it is gone, run 'rm a'"]),
            ("start db.1. To give up: 'forget'. Or wait.", &["start db.1", "To give up: 'forget'", "Or wait."]),
            ("run nft 'add a; add b'; then wait", &["run nft 'add a; add b'", "then wait"]),
            ("the node's disk; the nodes' disks; wait", &["the node's disk", "the nodes' disks", "wait"]),
            ("no name \"a; b\" (c; 'd)'); see e.g. this", &["no name \"a; b\" (c; 'd)')", "see e.g. this"]),
            ("run 'cut; off", &["run 'cut; off"]),
        ] {
            assert_eq!(sentences(text), expected);
        }
    }

    #[test]
    fn any_short_text_loses_only_the_marks_between_its_sentences() {
        const PIECES: [&str; 8] = ["; ", ". ", "'", "\"", "(", ")", "Ä", " "];
        for number in 0..1_usize << 15 {
            let text: String = (0..5).map(|place| PIECES[(number >> (3 * place)) & 7]).collect();
            assert_eq!(sentences(&text).join("; ").replace('.', ";"), text.replace('.', ";"));
        }
    }
}
