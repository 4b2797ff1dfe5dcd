use std::io::{self, Read, Write};

use super::{DecodeError, EncodeError};

/// A compression algorithm (`kombu/compression.py`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Compression {
    /// `application/x-gzip`: despite its name, this is zlib's format.
    Zlib,
    /// `application/x-bz2`.
    Bzip2,
    /// `application/x-lzma`: the xz format; the older `.lzma` format can be read, too.
    Lzma,
    /// `application/zstd`.
    Zstd,
    /// `application/x-brotli`.
    Brotli,
}

pub(super) const NO_COMPRESSION: &str = "this program is built without celeriac's feature compression";
/// The memory limit for decompressing xz, in KiB. Its highest preset needs 65 MiB.
#[cfg(feature = "compression")]
const LZMA_MEMORY: u32 = 128 << 10;
/// The first bytes of the xz format, which the older `.lzma` format lacks.
#[cfg(feature = "compression")]
const XZ_MAGIC: &[u8] = b"\xfd7zXZ\0";

impl Compression {
    /// The compression with this name (`gzip`) or content type.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "application/x-gzip" | "gzip" | "zlib" => Some(Compression::Zlib),
            "application/x-bz2" | "bzip2" | "bzip" => Some(Compression::Bzip2),
            "application/x-lzma" | "lzma" | "xz" => Some(Compression::Lzma),
            "application/zstd" | "zstd" | "zstandard" => Some(Compression::Zstd),
            "application/x-brotli" | "brotli" => Some(Compression::Brotli),
            _ => None,
        }
    }

    /// The value of the header `compression`.
    pub fn content_type(self) -> &'static str {
        match self {
            Compression::Zlib => "application/x-gzip",
            Compression::Bzip2 => "application/x-bz2",
            Compression::Lzma => "application/x-lzma",
            Compression::Zstd => "application/zstd",
            Compression::Brotli => "application/x-brotli",
        }
    }

    /// Compresses data.
    ///
    /// # Errors
    /// When the compressor runs out of memory, or the build leaves it out.
    pub fn compress(self, data: &[u8]) -> Result<Vec<u8>, EncodeError> {
        self.deflate(data).map_err(|error| EncodeError::Compression {
            compression: self.content_type(),
            reason: error.to_string(),
        })
    }

    /// Decompresses data. At most `limit` bytes are kept in memory.
    ///
    /// # Errors
    /// When the result is larger than `limit`, the data is corrupt or truncated, or the build leaves the compression out.
    pub fn decompress(self, data: &[u8], limit: usize) -> Result<Vec<u8>, DecodeError> {
        let out = self.inflate(data, limit as u64 + 1).map_err(|error| DecodeError::Compression {
            compression: self.content_type(),
            reason: error.to_string(),
        })?;
        if out.len() > limit { Err(DecodeError::TooLarge { limit }) } else { Ok(out) }
    }

    /// The levels are Python's defaults, except for brotli, whose default takes seconds for a megabyte.
    fn deflate(self, data: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Compression::Zlib => {
                let mut out = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::default());
                out.write_all(data)?;
                out.finish()
            }
            #[cfg(feature = "compression")]
            Compression::Bzip2 => {
                let mut out = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::best());
                out.write_all(data)?;
                out.finish()
            }
            #[cfg(feature = "compression")]
            Compression::Lzma => {
                let mut out = lzma_rust2::XzWriter::new(Vec::new(), lzma_rust2::XzOptions::with_preset(6))?;
                out.write_all(data)?;
                out.finish()
            }
            // In one call, so that the frame contains its size: some Python readers need it.
            #[cfg(feature = "compression")]
            Compression::Zstd => zstd::bulk::compress(data, 3),
            #[cfg(feature = "compression")]
            Compression::Brotli => {
                let mut out = Vec::new();
                let parameters = brotli::enc::BrotliEncoderParams { quality: 5, ..Default::default() };
                brotli::BrotliCompress(&mut &data[..], &mut out, &parameters)?;
                Ok(out)
            }
            #[cfg(not(feature = "compression"))]
            _ => Err(io::Error::other(NO_COMPRESSION)),
        }
    }

    fn inflate(self, data: &[u8], limit: u64) -> io::Result<Vec<u8>> {
        match self {
            Compression::Zlib => read(flate2::bufread::ZlibDecoder::new(data), limit),
            #[cfg(feature = "compression")]
            Compression::Bzip2 => read(bzip2::bufread::MultiBzDecoder::new(data), limit),
            #[cfg(feature = "compression")]
            Compression::Lzma if data.starts_with(XZ_MAGIC) => {
                read(lzma_rust2::XzReader::new_mem_limit(data, /* many streams */ true, LZMA_MEMORY), limit)
            }
            #[cfg(feature = "compression")]
            Compression::Lzma => read(lzma_rust2::LzmaReader::new_mem_limit(data, LZMA_MEMORY, None)?, limit),
            #[cfg(feature = "compression")]
            Compression::Zstd => read(zstd::stream::read::Decoder::with_buffer(data)?, limit),
            #[cfg(feature = "compression")]
            Compression::Brotli => {
                // These first 7 bits mark a large window, which needs up to 1 GiB of memory. Python refuses it, too.
                if data.first().is_some_and(|byte| byte & 0x7f == 0x11) {
                    return Err(io::Error::other("large windows are not supported"));
                }
                read(brotli::Decompressor::new(data, 4096), limit)
            }
            #[cfg(not(feature = "compression"))]
            _ => Err(io::Error::other(NO_COMPRESSION)),
        }
    }
}

fn read(decoder: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    decoder.take(limit).read_to_end(&mut out)?;
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a decompression bomb would be read forever.
    #[test]
    fn reading_stops_at_the_limit() {
        assert_eq!(read(io::repeat(0), 10).unwrap().len(), 10);
    }
}
