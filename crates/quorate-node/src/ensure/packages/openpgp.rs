//! Reads, merges and writes OpenPGP public keys (RFC 4880). Start at [`PublicKey`].
//!
//! No signature is verified here: apt and rpm do that. Hosts need not have `gpg`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

pub(super) const BEGIN: &str = "-----BEGIN PGP PUBLIC KEY BLOCK-----";
const END: &str = "-----END PGP PUBLIC KEY BLOCK-----";

/// The tags of packets.
const SIGNATURE: u8 = 2;
const PRIMARY_KEY: u8 = 6;
const USER_ID: u8 = 13;
const SUBKEY: u8 = 14;
const USER_ATTRIBUTE: u8 = 17;

/// The types of a signature's subpackets.
const CREATED: u8 = 2;
const KEY_LIFETIME: u8 = 9;
const ISSUER: u8 = 16;
const ISSUER_FINGERPRINT: u8 = 33;

/// One primary key of version 4, with its user IDs and subkeys.
#[derive(Clone, Debug)]
pub(super) struct PublicKey {
    /// The primary key is the first.
    parts: Vec<Part>,
}

/// A packet, and the signatures that follow it.
#[derive(Clone, Debug)]
struct Part {
    tag: u8,
    body: Vec<u8>,
    signatures: Vec<Vec<u8>>,
}

impl PublicKey {
    /// `None`: the text is not exactly one public key in ASCII armor.
    pub(super) fn parse(text: &str) -> Option<Self> {
        if text.matches("-----BEGIN ").count() != 1 {
            return None;
        }
        let (block, _) = text.split_once(BEGIN)?.1.split_once(END)?;
        let is_data = |line: &&str| !line.contains(':') && !line.starts_with('=');
        let data: String = block.lines().map(str::trim).filter(is_data).collect();
        let bytes = STANDARD.decode(data).ok()?;
        let (mut rest, mut parts) = (bytes.as_slice(), Vec::<Part>::new());
        while !rest.is_empty() {
            let (tag, body) = packet(&mut rest)?;
            match (tag, parts.last_mut()) {
                (SIGNATURE, Some(part)) => part.signatures.push(body.to_vec()),
                (PRIMARY_KEY, None) | (USER_ID | USER_ATTRIBUTE | SUBKEY, Some(_)) => {
                    parts.push(Part {
                        tag,
                        body: body.to_vec(),
                        signatures: Vec::new(),
                    });
                }
                _ => return None,
            }
        }
        let primary = &parts.first()?.body;
        let is_valid = primary.first() == Some(&4) && (6..=0xffff).contains(&primary.len());
        is_valid.then_some(Self { parts })
    }

    /// Whether both have the same primary key, and so the same fingerprint.
    pub(super) fn is_copy_of(&self, other: &Self) -> bool {
        self.parts[0].body == other.parts[0].body
    }

    /// Whether it has a subkey that the other one lacks.
    pub(super) fn has_more_keys_than(&self, other: &Self) -> bool {
        let mut subkeys = self.parts.iter().filter(|part| part.tag == SUBKEY);
        subkeys.any(|subkey| other.part_like(subkey).is_none())
    }

    /// Whether it has all keys and user IDs of the other one.
    pub(super) fn includes(&self, other: &Self) -> bool {
        let mut parts = other.parts.iter();
        parts.all(|part| self.part_like(part).is_some())
    }

    /// Adds the signatures of another copy of this key, but none of its keys or user IDs. Returns whether one was new.
    pub(super) fn add_signatures(&mut self, copy: &Self) -> bool {
        if !self.is_copy_of(copy) {
            return false;
        }
        let mut added = false;
        for part in &mut self.parts {
            let same = copy.part_like(part);
            for signature in same.into_iter().flat_map(|same| &same.signatures) {
                if !part.signatures.contains(signature) {
                    part.signatures.push(signature.clone());
                    added = true;
                }
            }
        }
        added
    }

    fn part_like(&self, other: &Part) -> Option<&Part> {
        let mut parts = self.parts.iter();
        parts.find(|part| part.tag == other.tag && part.body == other.body)
    }

    /// Whether the lifetime in its newest self-signature has ended.
    pub(super) fn has_expired(&self) -> bool {
        let primary = &self.parts[0].body;
        let length = (primary.len() as u16).to_be_bytes();
        let hashed = [&[0x99][..], &length, primary].concat();
        let fingerprint = digest(&SHA1_FOR_LEGACY_USE_ONLY, &hashed);
        let key_id = &fingerprint.as_ref()[12..];
        let signatures = self.parts.iter().flat_map(|part| &part.signatures);
        let newest = signatures
            .filter_map(|signature| self_signature(signature, key_id))
            .max();
        newest.is_some_and(|(_, lifetime_seconds)| {
            let end = number(&primary[1..5]) + lifetime_seconds;
            lifetime_seconds != 0 && end <= quorate_base::utc::now()
        })
    }

    /// The key in ASCII armor, with the checksum that rpm's own parser requires.
    pub(super) fn armored(&self) -> String {
        let mut bytes = Vec::new();
        for part in &self.parts {
            let signatures = part.signatures.iter().map(|body| (SIGNATURE, body));
            for (tag, body) in [(part.tag, &part.body)].into_iter().chain(signatures) {
                bytes.extend([0xc0 | tag, 0xff]);
                bytes.extend((body.len() as u32).to_be_bytes());
                bytes.extend(body);
            }
        }
        let line = |chunk| STANDARD.encode(chunk) + "\n";
        let lines: String = bytes.chunks(48).map(line).collect();
        let checksum = STANDARD.encode(&crc24(&bytes).to_be_bytes()[1..]);
        format!("{BEGIN}\n\n{lines}={checksum}\n{END}\n")
    }
}

fn take<'a>(rest: &mut &'a [u8], bytes: u64) -> Option<&'a [u8]> {
    rest.split_off(..usize::try_from(bytes).ok()?)
}

fn number(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// Takes a length that has one, two or five bytes, and what it measures.
fn measured<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = match number(take(rest, 1)?) {
        first @ ..192 => first,
        first @ 192..224 => ((first - 192) << 8) + number(take(rest, 1)?) + 192,
        255 => number(take(rest, 4)?),
        _ => return None,
    };
    take(rest, length)
}

/// Takes a packet in the new or the old format, and returns its tag and body.
fn packet<'a>(rest: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let header = take(rest, 1)?[0];
    match (header >> 6, header & 3) {
        (0b11, _) => Some((header & 0x3f, measured(rest)?)),
        (0b10, size @ 0..=2) => {
            let length = number(take(rest, 1 << size)?);
            Some((header >> 2 & 0x0f, take(rest, length)?))
        }
        _ => None,
    }
}

/// If this key has certified a user ID with the signature: its time, and the key's lifetime in seconds, which is 0 without a limit.
fn self_signature(mut rest: &[u8], key_id: &[u8]) -> Option<(u64, u64)> {
    let [4, 0x10..=0x13, _, _] = take(&mut rest, 4)? else {
        return None;
    };
    let (mut created, mut lifetime_seconds, mut is_own) = (None, 0, false);
    for is_signed in [true, false] {
        let length = number(take(&mut rest, 2)?);
        let mut subpackets = take(&mut rest, length)?;
        while !subpackets.is_empty() {
            let (kind, value) = measured(&mut subpackets)?.split_first()?;
            match (kind & 0x7f, is_signed && value.len() == 4) {
                (CREATED, true) => created = Some(number(value)),
                (KEY_LIFETIME, true) => lifetime_seconds = number(value),
                (ISSUER | ISSUER_FINGERPRINT, _) => is_own |= value.ends_with(key_id),
                _ => {}
            }
        }
    }
    is_own.then_some((created?, lifetime_seconds))
}

fn crc24(bytes: &[u8]) -> u32 {
    let mut crc = 0x00b7_04ce;
    for byte in bytes {
        crc ^= u32::from(*byte) << 16;
        for _ in 0..8 {
            crc <<= 1;
            if crc & 0x0100_0000 != 0 {
                crc ^= 0x0186_4cfb;
            }
        }
    }
    crc
}
