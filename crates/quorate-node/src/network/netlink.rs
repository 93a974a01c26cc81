//! Lists objects of the kernel over netlink. Start at [`dump`].

use std::os::fd::AsRawFd;

use nix::{
    errno::Errno,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

/// Length of a message's header.
const HEADER_BYTES: usize = 16;
const ERROR: u16 = 2;
const DONE: u16 = 3;
const REQUEST_AND_DUMP: u16 = 0x301;
/// The flag of a dump during which the objects changed. It may lack some.
const INTERRUPTED: u16 = 0x10;

/// The families of netfilter's objects: `NFPROTO_IPV4`, and `NFPROTO_INET` for both versions of IP.
pub(crate) const IPV4: u8 = 2;
pub(crate) const INET: u8 = 1;

/// Sends a request of this kind, and returns what `read` finds in each message of the response, after its header.
///
/// # Errors
/// If the kernel refuses, or the list is incomplete.
pub(crate) fn dump<T>(
    protocol: SockProtocol,
    kind: u16,
    request: &[u8],
    read: impl Fn(&[u8]) -> Option<T>,
) -> nix::Result<Vec<T>> {
    let socket = socket(
        AddressFamily::Netlink,
        SockType::Datagram,
        SockFlag::SOCK_CLOEXEC,
        protocol,
    )?;
    let request = message(kind, REQUEST_AND_DUMP, request);
    send(socket.as_raw_fd(), &request, MsgFlags::empty())?;
    let mut found = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let length = recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        if !each_message(&buffer[..length], |body| found.extend(read(body)))? {
            return Ok(found);
        }
    }
}

/// Like [`dump`], for netfilter's objects of one family. `read` gets the attributes of each.
pub(crate) fn dump_netfilter<T>(
    kind: u16,
    family: u8,
    read: impl Fn(&[u8]) -> Option<T>,
) -> nix::Result<Vec<T>> {
    // Messages of netfilter begin with this `nfgenmsg`.
    let header = [family, 0, 0, 0];
    let attributes = |body: &[u8]| read(body.get(header.len()..)?);
    let protocol = SockProtocol::NetlinkNetFilter;
    dump(protocol, kind, &header, attributes)
}

fn message(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADER_BYTES + body.len()).expect("requests are short");
    let mut out = length.to_ne_bytes().to_vec();
    out.extend(kind.to_ne_bytes());
    out.extend(flags.to_ne_bytes());
    out.resize(HEADER_BYTES, 0);
    out.extend(body);
    out
}

/// Passes on the body of each message in one datagram. `false`: the dump is complete.
fn each_message(mut datagram: &[u8], mut take: impl FnMut(&[u8])) -> nix::Result<bool> {
    while let Some(header) = datagram.first_chunk::<HEADER_BYTES>() {
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let body = datagram.get(HEADER_BYTES..length).ok_or(Errno::EBADMSG)?;
        if u16::from_ne_bytes([header[6], header[7]]) & INTERRUPTED != 0 {
            return Err(Errno::EAGAIN);
        }
        let code = body.first_chunk().copied().map(i32::from_ne_bytes);
        match (u16::from_ne_bytes([header[4], header[5]]), code) {
            (DONE | ERROR, Some(code @ ..0)) => return Err(Errno::from_raw(code.saturating_neg())),
            (DONE, _) => return Ok(false),
            (ERROR, _) => return Err(Errno::EBADMSG),
            _ => take(body),
        }
        // Messages are aligned to four bytes.
        datagram = datagram
            .get(length.next_multiple_of(4)..)
            .unwrap_or_default();
    }
    Ok(true)
}

/// The value of one attribute in a list.
pub(crate) fn attribute(mut attributes: &[u8], number: u16) -> Option<&[u8]> {
    // The two highest bits are flags for nested attributes and for network byte order.
    const NUMBER: u16 = 0x3fff;
    const PREFIX_BYTES: usize = 4;
    loop {
        let prefix = attributes.first_chunk::<PREFIX_BYTES>()?;
        let length = usize::from(u16::from_ne_bytes([prefix[0], prefix[1]]));
        let value = attributes.get(PREFIX_BYTES..length)?;
        if u16::from_ne_bytes([prefix[2], prefix[3]]) & NUMBER == number {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: u16 = 20;

    fn read(datagram: &[u8]) -> nix::Result<(Vec<Vec<u8>>, bool)> {
        let mut bodies = Vec::new();
        let more = each_message(datagram, |body| bodies.push(body.to_vec()))?;
        Ok((bodies, more))
    }

    #[test]
    fn a_dump_ends_with_done() {
        let two = [
            message(OBJECT, 0, b"a"),
            vec![0; 3],
            message(OBJECT, 0, b"next"),
        ]
        .concat();
        let bodies = vec![b"a".to_vec(), b"next".to_vec()];
        assert_eq!(read(&two), Ok((bodies.clone(), true)));
        let ended = [two, message(DONE, 0, &[0; 4])].concat();
        assert_eq!(read(&ended), Ok((bodies, false)));
    }

    #[test]
    fn an_incomplete_dump_is_an_error() {
        let denied = (-(Errno::EPERM as i32)).to_ne_bytes();
        assert_eq!(read(&message(ERROR, 0, &denied)), Err(Errno::EPERM));
        assert_eq!(read(&message(DONE, 0, &denied)), Err(Errno::EPERM));
        assert_eq!(read(&message(ERROR, 0, &[])), Err(Errno::EBADMSG));
        assert_eq!(read(&message(DONE, INTERRUPTED, &[])), Err(Errno::EAGAIN));
        let whole = message(OBJECT, 0, b"body");
        assert_eq!(read(&whole[..whole.len() - 1]), Err(Errno::EBADMSG));
        assert_eq!(read(&[0; HEADER_BYTES]), Err(Errno::EBADMSG), "no length");
        assert_eq!(attribute(&[0; 64], 1), None, "no length");
    }
}
