//! Decodes postcard from a reader, so that a large state is never in memory twice.

use std::io::{self, BufRead as _, BufReader, Read};

use postcard::de_flavors::Flavor;
use serde::de::{Deserialize, DeserializeOwned, Deserializer};

/// A sequence of values in a reader.
pub(crate) struct Decoder<'r> {
    from: BufReader<&'r mut dyn Read>,
    /// The text or value that is being decoded.
    field: Vec<u8>,
    /// Why reading failed; the errors of postcard have no room for it.
    failure: Option<io::Error>,
}

impl<'r> Decoder<'r> {
    pub(crate) fn new(from: &'r mut dyn Read) -> Decoder<'r> {
        Decoder {
            from: BufReader::new(from),
            field: Vec::new(),
            failure: None,
        }
    }

    /// Decodes the next value. The inner error is that of malformed or missing bytes.
    pub(crate) fn value<T: DeserializeOwned>(&mut self) -> io::Result<postcard::Result<T>> {
        let value = T::deserialize(&mut postcard::Deserializer::from_flavor(&mut *self));
        self.failure.take().map_or(Ok(value), Err)
    }

    /// Whether no bytes are left.
    pub(crate) fn is_at_end(&mut self) -> io::Result<bool> {
        Ok(self.from.fill_buf()?.is_empty())
    }

    /// Reads all bytes that are left.
    pub(crate) fn rest(&mut self) -> io::Result<Vec<u8>> {
        let mut rest = Vec::new();
        self.from.read_to_end(&mut rest)?;
        Ok(rest)
    }

    fn failed(&mut self, error: io::Error) -> postcard::Error {
        self.failure = Some(error).filter(|error| error.kind() != io::ErrorKind::UnexpectedEof);
        postcard::Error::DeserializeUnexpectedEnd
    }
}

impl<'de> Flavor<'de> for &'de mut Decoder<'_> {
    type Remainder = ();
    type Source = ();

    fn pop(&mut self) -> postcard::Result<u8> {
        let mut byte = [0];
        self.from
            .read_exact(&mut byte)
            .map_err(|error| self.failed(error))?;
        Ok(byte[0])
    }

    /// Rows own their fields, so nothing borrows from the input.
    fn try_take_n(&mut self, _length: usize) -> postcard::Result<&'de [u8]> {
        Err(postcard::Error::WontImplement)
    }

    fn try_take_n_temp<'a>(&'a mut self, length: usize) -> postcard::Result<&'a [u8]>
    where
        'de: 'a,
    {
        self.field.clear();
        // The buffer grows with the bytes that arrive, because the length may be damaged.
        let read = (&mut self.from)
            .take(length as u64)
            .read_to_end(&mut self.field);
        if read.map_err(|error| self.failed(error))? < length {
            return Err(postcard::Error::DeserializeUnexpectedEnd);
        }
        Ok(&self.field)
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Decodes a collection of imbl by way of a `Standard` one with the same encoding. imbl itself
/// reserves memory for the length that the input states, so a damaged one would end the process.
pub(crate) fn collected<'de, Standard, Collection, D>(from: D) -> Result<Collection, D::Error>
where
    Standard: Deserialize<'de> + IntoIterator,
    Collection: FromIterator<Standard::Item>,
    D: Deserializer<'de>,
{
    Ok(Standard::deserialize(from)?.into_iter().collect())
}
