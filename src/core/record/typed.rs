//! Texts that people save and type: encodings of editors, and characters that word processors and web pages put in place of
//! those of a keyboard.

use encoding_rs::{Encoding, UTF_8};

/// The text of a file. A byte-order mark tells the encoding, UTF-8 without one. Lines end with `\n`.
///
/// # Errors
/// What is wrong with it, as the end of a sentence about the file.
pub fn decode_text(bytes: &[u8]) -> Result<String, String> {
    // `echo >>` appends a single byte, also to UTF-16.
    let lacks_byte = bytes.len() % 2 == 1 && Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8);
    let bytes = if lacks_byte { &[bytes, &[0]].concat() } else { bytes };

    let (text, encoding, is_damaged) = UTF_8.decode(bytes);
    if !is_damaged {
        return Ok(text.replace("\r\n", "\n"));
    }
    if encoding != UTF_8 {
        return Err("it is damaged UTF-16".to_owned());
    }
    let line = 1 + text.lines().take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER)).count();
    Err(format!("line {line} is not UTF-8: save the file with that encoding"))
}

/// The text of the first bytes of a file. A damaged or cut character becomes U+FFFD.
pub fn decode_start(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

/// What to type instead of the first character that only looks like one of a keyboard. `None`: there is none.
pub fn mistyped(text: &str) -> Option<String> {
    let meant = |character: char| match character {
        '\u{201c}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2033}' => Some("type \" instead"),
        '\u{2018}'..='\u{201b}' | '\u{2032}' | '\u{b4}' => Some("type ' instead"),
        '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{ad}' => Some("type - instead"),
        '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{205f}' | '\u{3000}' => Some("type a space instead"),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => Some("it is invisible: delete it"),
        _ => None,
    };
    let (character, advice) = text.chars().find_map(|character| Some((character, meant(character)?)))?;
    let shown = if character.is_whitespace() || super::is_hidden(character) || character == '\u{ad}' {
        String::new()
    } else {
        format!("{character} ")
    };
    Some(format!("it has the character {shown}U+{:04X}; {advice}", u32::from(character)))
}

/// The same for one line of a text, counted from 1: the end of a message about a mistake there.
pub fn mistyped_in_line(text: &str, line: usize) -> String {
    let found = text.lines().nth(line.saturating_sub(1)).and_then(mistyped);
    found.map_or_else(String::new, |found| format!(". Look at line {line}: {found}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn text_is_the_same_however_an_editor_has_saved_it() {
        let text = "name = \"caf\u{e9}\"\nport = 80\n";
        let windows = text.replace('\n', "\r\n");
        let units = |order: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(order).collect::<Vec<u8>>();
        for bytes in [
            text.as_bytes().to_vec(),
            windows.clone().into_bytes(),
            [b"\xef\xbb\xbf", windows.as_bytes()].concat(),
            [b"\xff\xfe", &units(u16::to_le_bytes)[..]].concat(),
            [b"\xff\xfe", units(u16::to_le_bytes).strip_suffix(&[0]).unwrap()].concat(),
            [b"\xfe\xff", &units(u16::to_be_bytes)[..]].concat(),
        ] {
            assert_eq!(decode_text(&bytes).unwrap(), text, "{bytes:?}");
        }
        assert_eq!(decode_text(b"a\n\ncaf\xe9").unwrap_err(), "line 3 is not UTF-8: save the file with that encoding");
        assert!(decode_text(b"\xff\xfe\x00\xd8").unwrap_err().contains("UTF-16"));
    }

    #[test]
    fn character_of_a_word_processor_is_named() {
        assert_eq!(mistyped("\u{201c}web\u{201d}").unwrap(), "it has the character \u{201c} U+201C; type \" instead");
        assert_eq!(mistyped("GDTKN\u{2011}1").unwrap(), "it has the character \u{2011} U+2011; type - instead");
        assert_eq!(mistyped("a\u{a0}b").unwrap(), "it has the character U+00A0; type a space instead");
        assert_eq!(mistyped("caf\u{e9} \"x\" - y"), None);
        assert_eq!(mistyped_in_line("\u{201c}\nport = 80", 2), "");
        assert!(mistyped_in_line("a\nport = \u{2019}80\u{2019}", 2).starts_with(". Look at line 2: it has"));
    }
}
