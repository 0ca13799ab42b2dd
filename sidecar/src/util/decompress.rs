//! Decodes a response's `Content-Encoding`. Some gateways compress whatever `Accept-Encoding` says. No I/O.

use std::io::{self, Read};

use decree_wire::shown::truncate;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use http::{HeaderMap, header};

/// 8 MiB, which bounds the decoder's memory.
const MAX_ZSTD_WINDOW_LOG: u32 = 23;
/// A server and a gateway in front of it may each add one.
const MAX_CODINGS: usize = 2;

/// Returns `None` if `body` is not compressed. Stops at one byte more than `limit`.
pub(crate) fn decompress(headers: &HeaderMap, body: &[u8], limit: usize) -> io::Result<Option<Vec<u8>>> {
    let values = headers.get_all(header::CONTENT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let codings: Vec<_> = values
        .flat_map(|value| value.split(','))
        .map(|coding| coding.trim().to_ascii_lowercase())
        .filter(|coding| !matches!(coding.as_str(), "" | "identity"))
        .collect();
    if codings.len() > MAX_CODINGS {
        return Err(io::Error::other(format!("it has more than {MAX_CODINGS} encodings")));
    }
    let mut decoded: Option<Vec<u8>> = None;
    for coding in codings.iter().rev() {
        let mut output = Vec::new();
        decoder(coding, decoded.as_deref().unwrap_or(body))?
            .take(limit as u64 + 1)
            .read_to_end(&mut output)?;
        if decoded.insert(output).len() > limit {
            break;
        }
    }
    Ok(decoded)
}

fn decoder<'a>(coding: &str, input: &'a [u8]) -> io::Result<Box<dyn Read + 'a>> {
    Ok(match coding {
        "gzip" | "x-gzip" => Box::new(MultiGzDecoder::new(input)),
        "deflate" if has_zlib_header(input) => Box::new(ZlibDecoder::new(input)),
        "deflate" => Box::new(DeflateDecoder::new(input)),
        "zstd" => {
            let mut decoder = zstd::Decoder::with_buffer(input)?;
            decoder.window_log_max(MAX_ZSTD_WINDOW_LOG)?;
            Box::new(decoder)
        }
        other => {
            return Err(io::Error::other(format!(
                "its encoding {} is not gzip, deflate or zstd",
                truncate(other)
            )));
        }
    })
}

/// `deflate` should have this header, but some servers omit it.
fn has_zlib_header(input: &[u8]) -> bool {
    input
        .first_chunk::<2>()
        .is_some_and(|start| start[0] & 0x0f == 8 && u16::from_be_bytes(*start).is_multiple_of(31))
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::bufread::{DeflateEncoder, GzEncoder, ZlibEncoder};

    use super::*;

    const BODY: &[u8] = br#"{"score": 0.5}"#;

    fn all(mut encoder: impl Read) -> Vec<u8> {
        let mut encoded = Vec::new();
        encoder.read_to_end(&mut encoded).unwrap();
        encoded
    }

    fn gzip(body: &[u8]) -> Vec<u8> {
        all(GzEncoder::new(body, Compression::fast()))
    }

    fn decoded(coding: &str, body: &[u8]) -> io::Result<Option<Vec<u8>>> {
        decompress(&HeaderMap::from_iter([(header::CONTENT_ENCODING, coding.parse().unwrap())]), body, 100)
    }

    #[test]
    fn each_encoding_is_decoded() {
        let zstd = zstd::bulk::compress(BODY, 1).unwrap();
        for (coding, body) in [
            ("GZIP", gzip(BODY)),
            ("x-gzip", [gzip(&BODY[..4]), gzip(&BODY[4..])].concat()),
            ("deflate", all(ZlibEncoder::new(BODY, Compression::fast()))),
            ("deflate", all(DeflateEncoder::new(BODY, Compression::fast()))),
            ("zstd, gzip", gzip(&zstd)),
            ("zstd", zstd),
        ] {
            assert_eq!(decoded(coding, &body).unwrap().unwrap(), BODY, "{coding}");
        }
        assert_eq!(decoded("identity", BODY).unwrap(), None);
    }

    #[test]
    fn decoding_stops_beyond_the_limit() {
        assert_eq!(decoded("gzip", &gzip(&vec![0; 1 << 20])).unwrap().unwrap().len(), 101);
    }

    #[test]
    fn a_truncated_body_and_an_unknown_encoding_are_errors() {
        assert!(decoded("gzip", &gzip(BODY)[..20]).is_err());
        assert!(decoded("br", BODY).unwrap_err().to_string().contains("encoding br"));
    }
}
