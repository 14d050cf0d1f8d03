//! Secrets and configs are bytes, and the values of templates are texts. Each byte that is no UTF-8 travels as one of the last 256 characters
//! of Unicode, which are for private use. Such a character in the data travels as its four bytes, so all data comes back as it was.

/// The character for the byte 0.
const FIRST: u32 = 0x10_ff00;

fn letter_of(byte: u8) -> char {
    char::from_u32(FIRST + u32::from(byte)).unwrap_or_default()
}

fn byte_of(letter: char) -> Option<u8> {
    u8::try_from(u32::from(letter).checked_sub(FIRST)?).ok()
}

pub(super) fn to_text(data: &[u8]) -> String {
    let mut text = String::with_capacity(data.len());
    for chunk in data.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match byte_of(letter) {
                Some(_) => text.extend(letter.encode_utf8(&mut [0; 4]).bytes().map(letter_of)),
                None => text.push(letter),
            }
        }
        text.extend(chunk.invalid().iter().copied().map(letter_of));
    }
    text
}

pub(super) fn from_text(text: &str) -> Vec<u8> {
    let mut data = Vec::with_capacity(text.len());
    for letter in text.chars() {
        match byte_of(letter) {
            Some(byte) => data.push(byte),
            None => data.extend(letter.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    data
}
