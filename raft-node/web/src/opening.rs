//! The start of a connection from a load balancer: it may have a PROXY header, or a request without an HTTP version.

use std::io;

use farm_auth::tls;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Start of a PROXY protocol header, version 2: 12 bytes, then version, family, and the length of the rest.
const PROXY_V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Length of the fixed part of such a header.
const PROXY_V2_FIXED: usize = 16;
/// Start of a PROXY protocol header, version 1, which is one line.
const PROXY_V1: &[u8] = b"PROXY ";

/// Reads until the first line of the request is complete, at most `limit` bytes. Returns the bytes as HTTP/1.x.
/// The start of a TLS handshake is returned as it is.
pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin), limit: usize) -> io::Result<Vec<u8>> {
    let mut received = Vec::new();
    loop {
        if let Some(request) = request(&received) {
            return Ok(request);
        }
        if received.len() >= limit || stream.read_buf(&mut received).await? == 0 {
            return Ok(received);
        }
    }
}

/// The request at the start of `received`; `None` until its first line is complete.
///
/// A header of the PROXY protocol is skipped: balancers that send it to the application send it with their health checks, too.
/// `GET /path` without a version (HTTP/0.9) is a complete request. Its answer has a status line too, because health checks
/// look for it.
fn request(received: &[u8]) -> Option<Vec<u8>> {
    let received = skip_proxy_header(received)?;
    if received.starts_with(&[tls::FIRST_BYTE]) {
        return Some(received.to_vec());
    }
    let end = received.iter().position(|byte| *byte == b'\n')?;
    let line = received[..end].trim_ascii_end();
    let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    Some(match words[..] {
        [b"GET", path] if path.starts_with(b"/") => [b"GET ", path, b" HTTP/1.0\r\n\r\n"].concat(),
        _ => received.to_vec(),
    })
}

fn skip_proxy_header(received: &[u8]) -> Option<&[u8]> {
    if received.starts_with(PROXY_V1) {
        let end = received.iter().position(|byte| *byte == b'\n')?;
        return Some(&received[end + 1..]);
    }
    if !received.starts_with(PROXY_V2) {
        // An incomplete header is not the start of a request.
        return (!PROXY_V2.starts_with(received)).then_some(received);
    }
    let length = received.get(PROXY_V2_FIXED - 2..PROXY_V2_FIXED)?;
    received.get(PROXY_V2_FIXED + usize::from(u16::from_be_bytes([length[0], length[1]]))..)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    const OLD: &[u8] = b"GET /healthz\r\n";
    const NEW: &[u8] = b"OPTIONS /healthz HTTP/1.0\r\nHost: a\r\n\r\n";
    const READ: &[u8] = b"GET /healthz HTTP/1.0\r\n\r\n";

    fn proxied(rest: &[u8], request: &[u8]) -> Vec<u8> {
        let length = u16::try_from(rest.len()).unwrap().to_be_bytes();
        [PROXY_V2, b"\x20\x00", &length, rest, request].concat()
    }

    #[tokio::test]
    async fn proxy_headers_and_versionless_requests_are_accepted() {
        let one = b"PROXY TCP4 192.0.2.1 192.0.2.11 40000 9010\r\n".as_slice();
        for (received, wanted) in [
            (OLD.to_vec(), READ),
            ([OLD, b"\r\n\r\n"].concat(), READ),
            (NEW.to_vec(), NEW),
            ([one, NEW].concat(), NEW),
            ([one, OLD].concat(), READ),
            (proxied(b"", NEW), NEW),
            (proxied(&[b'\n'; 300], OLD), READ),
        ] {
            assert_eq!(read(&mut received.as_slice(), 1024).await.unwrap(), wanted, "{received:?}");
            // Also byte by byte: an incomplete request must not be accepted.
            let (mut balancer, mut node) = tokio::io::duplex(1);
            // Nothing reads the bytes after the first line here.
            let sent = received.clone();
            tokio::spawn(async move { balancer.write_all(&sent).await });
            let read = read(&mut node, 1024).await.unwrap();
            assert!(wanted.starts_with(&read) && read.ends_with(b"\n"), "{received:?}: {read:?}");
        }
    }
}
