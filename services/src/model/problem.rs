//! What people read of a problem.

/// What is wrong, and what to do.
pub(crate) type Problem = (String, String);

/// A text as the daemon takes it.
pub(crate) fn printable(text: &str, chars_max: usize) -> String {
    let shown = |letter: char| if letter.is_ascii_graphic() || letter == ' ' { letter } else { '?' };
    text.chars().take(chars_max).map(shown).collect()
}
