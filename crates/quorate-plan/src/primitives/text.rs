//! Decodes the text of a file, whichever encoding its editor used. Start at [`decode`].
//!
//! PowerShell and Notepad save UTF-16 and byte order marks, so files from users may have them.

use std::borrow::Cow;

/// The encoding of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding {
    units: Units,
    /// Whether it begins with a byte order mark.
    marked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Units {
    Utf8,
    Utf16Little,
    Utf16Big,
}

/// Why bytes are no text. The message describes what they are.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// UTF-32.
    #[error("text in UTF-32: save it as UTF-8")]
    Utf32,
    /// UTF-16 with half a character in it.
    #[error("UTF-16 that is damaged")]
    Damaged,
    /// A binary file: a program, an archive, an image.
    #[error("a binary file")]
    Binary,
    /// An older encoding, such as Latin-1.
    #[error(
        "text that is neither UTF-8 nor UTF-16 (line {line} has the byte 0x{byte:02x}): save it as UTF-8"
    )]
    Legacy {
        /// The line, counted from 1.
        line: usize,
        /// The first byte that is invalid there.
        byte: u8,
    },
}

/// Decodes text in UTF-8 or UTF-16, with or without a byte order mark. The returned encoding can write it back.
///
/// # Errors
/// [`NotText`] describes what the bytes are.
pub fn decode(bytes: &[u8]) -> Result<(Cow<'_, str>, Encoding), NotText> {
    let (units, marked, bytes) = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(NotText::Utf32),
        [0xff, 0xfe, rest @ ..] => (Units::Utf16Little, true, rest),
        [0xfe, 0xff, rest @ ..] => (Units::Utf16Big, true, rest),
        [0xef, 0xbb, 0xbf, rest @ ..] => (Units::Utf8, true, rest),
        // All formats that we read begin with ASCII characters: YAML, JSON, PEM.
        [first, 0, second, 0, ..] if *first != 0 && *second != 0 => {
            (Units::Utf16Little, false, bytes)
        }
        [0, first, 0, second, ..] if *first != 0 && *second != 0 => (Units::Utf16Big, false, bytes),
        _ => (Units::Utf8, false, bytes),
    };
    let text = match units {
        Units::Utf8 => Cow::Borrowed(utf8(bytes)?),
        Units::Utf16Little => Cow::Owned(utf16(bytes, u16::from_le_bytes)?),
        Units::Utf16Big => Cow::Owned(utf16(bytes, u16::from_be_bytes)?),
    };
    Ok((text, Encoding { units, marked }))
}

fn utf8(bytes: &[u8]) -> Result<&str, NotText> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let good = &bytes[..error.valid_up_to()];
        match bytes.contains(&0) {
            true => NotText::Binary,
            false => NotText::Legacy {
                line: 1 + good.iter().filter(|byte| **byte == b'\n').count(),
                byte: bytes[good.len()],
            },
        }
    })?;
    match text.contains('\0') {
        true => Err(NotText::Binary),
        false => Ok(text),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (units, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    match text {
        Ok(text) if rest.is_empty() => Ok(text),
        Ok(_) | Err(_) => Err(NotText::Damaged),
    }
}

impl Encoding {
    /// Encodes a text as the bytes of a file.
    pub fn encode(self, text: &str) -> Vec<u8> {
        let mark = if self.marked { "\u{feff}" } else { "" };
        let units = || mark.encode_utf16().chain(text.encode_utf16());
        match self.units {
            Units::Utf8 => [mark, text].concat().into_bytes(),
            Units::Utf16Little => units().flat_map(u16::to_le_bytes).collect(),
            Units::Utf16Big => units().flat_map(u16::to_be_bytes).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_of_saving_is_read_and_written_back() {
        let text = "name: Büro 🏢\r\n";
        for units in [Units::Utf8, Units::Utf16Little, Units::Utf16Big] {
            for marked in [false, true] {
                let encoding = Encoding { units, marked };
                let bytes = encoding.encode(text);
                assert_eq!(decode(&bytes), Ok((text.into(), encoding)));
            }
        }
        let (empty, _) = decode(b"").unwrap();
        assert_eq!(empty, "");
    }

    #[test]
    fn what_is_no_text_is_named() {
        let said = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert!(said(b"a: b\nc: \xfc\n").contains("line 2 has the byte 0xfc"));
        assert_eq!(said(b"\x7fELF\x02\x01\x01\0\0\xff"), "a binary file");
        assert_eq!(said(b"a: b\0"), "a binary file");
        assert_eq!(said(b"\xff\xfea\0b"), "UTF-16 that is damaged");
        assert!(said(b"\xff\xfe\0\0a\0\0\0").contains("UTF-32"));
    }
}
