//! Frames: a size of four bytes, a header, and a message.
//!
//! Decoding functions take a frame without its size. Encoding functions return chunks, of which the first is the size.

use crate::{Api, DecodeError, Message, Request, Response, field::Field, reader::Reader, writer::Writer};
use bytes::Bytes;

/// The header of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub api: Api,
    pub version: i16,
    /// The response repeats it.
    pub correlation_id: i32,
    pub client_id: String,
}

/// A request with its header.
#[derive(Clone, Debug)]
pub struct Decoded {
    pub header: Header,
    pub request: Request,
    /// Number of elements in all arrays, as a measure of the memory that the request needs.
    pub elements: usize,
}

impl Request {
    /// Decodes a frame. Like Kafka, it ignores bytes after the message, which some versions of librdkafka send.
    pub fn decode(frame: Bytes) -> Result<Decoded, DecodeError> {
        let reader = &mut Reader::new(frame);
        let (key, version, correlation_id) = (i16::read(reader)?, i16::read(reader)?, i32::read(reader)?);
        let api = Api::ALL.iter().find(|api| api.key() == key && api.versions().contains(&version));
        let api = *api.ok_or(DecodeError::Unsupported { key, version, correlation_id })?;
        // The client's id has the old encoding even in flexible versions.
        let client_id = Option::<String>::read(reader)?.unwrap_or_default();
        reader.format = api.format(version);
        reader.skip_tags()?;
        let request = Self::read(api, reader)?;
        Ok(Decoded {
            header: Header { api, version, correlation_id, client_id },
            request,
            elements: reader.elements(),
        })
    }
}

impl Header {
    /// Encodes the response to the request with this header.
    pub fn encode_response(&self, response: &Response) -> Vec<Bytes> {
        let mut writer = Writer::default();
        writer.format = self.api.format(self.version);
        self.correlation_id.write(&mut writer);
        if self.has_response_tags() {
            writer.empty_tags();
        }
        response.write(&mut writer);
        writer.into_frame()
    }

    /// Encodes a request, as a client does.
    pub fn encode_request(&self, request: &Request) -> Vec<Bytes> {
        let mut writer = Writer::default();
        self.api.key().write(&mut writer);
        self.version.write(&mut writer);
        self.correlation_id.write(&mut writer);
        self.client_id.write(&mut writer);
        writer.format = self.api.format(self.version);
        writer.empty_tags();
        request.write(&mut writer);
        writer.into_frame()
    }

    /// Decodes the response to the request with this header, as a client does.
    pub fn decode_response<M: Message>(&self, frame: Bytes) -> Result<M::Response, DecodeError> {
        let reader = &mut Reader::new(frame);
        reader.format = self.api.format(self.version);
        if i32::read(reader)? != self.correlation_id {
            return Err(DecodeError::Malformed("it answers another request"));
        }
        if self.has_response_tags() {
            reader.skip_tags()?;
        }
        Field::read(reader)
    }

    /// A client has to read the response to `ApiVersions` before it knows which versions the server has.
    fn has_response_tags(&self) -> bool {
        self.api != Api::ApiVersions
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ELEMENTS_MAX, messages::*};

    fn encode(api: Api, version: i16, request: &Request) -> Vec<Bytes> {
        Header { api, version, correlation_id: 1, client_id: "test".to_owned() }
            .encode_request(request)
            .split_off(1)
    }

    #[test]
    fn every_truncation_of_every_version_is_refused() {
        for (api, version) in Api::ALL.iter().flat_map(|api| api.versions().map(|version| (*api, version))) {
            let frame = Bytes::from(encode(api, version, &api.default_request()).concat());
            assert_eq!(Request::decode(frame.clone()).unwrap().request, api.default_request());
            for end in 0..frame.len() {
                assert_eq!(Request::decode(frame.slice(..end)).unwrap_err(), DecodeError::Truncated);
            }
        }
    }

    #[test]
    fn nested_arrays_share_one_limit() {
        let decode = |partitions| {
            let topics = Some(vec![ByTopic { name: String::new(), partitions: vec![0; partitions] }; 2]);
            let request = OffsetFetchRequest { topics, ..Default::default() }.into();
            Request::decode(encode(Api::OffsetFetch, 7, &request).concat().into())
                .map(|decoded| decoded.elements)
        };
        assert_eq!(decode(ELEMENTS_MAX / 2 - 1), Ok(ELEMENTS_MAX));
        assert_eq!(decode(ELEMENTS_MAX / 2), Err(DecodeError::TooManyElements));
    }

    #[test]
    fn large_byte_strings_are_not_copied() {
        let request = SaslAuthenticateRequest { message: vec![7; 100_000].into() }.into();
        let frame = Bytes::from(encode(Api::SaslAuthenticate, 2, &request).concat());
        let chunks = encode(Api::SaslAuthenticate, 2, &Request::decode(frame.clone()).unwrap().request);
        assert!(frame.as_ptr_range().contains(&chunks[1].as_ptr()));
    }
}
