//! The header of a DNS message: its flags and response codes.

/// The length of the header.
pub(crate) const HEADER_BYTES: usize = 12;

/// Flags in the second word of the header (RFC 1035 section 4.1.1).
pub(crate) mod flag {
    /// The message is a response.
    pub(in crate::dns) const RESPONSE: u16 = 0x8000;
    /// The responder is an authority for the name.
    pub(in crate::dns) const AUTHORITATIVE: u16 = 0x0400;
    /// Records were dropped.
    pub(in crate::dns) const TRUNCATED: u16 = 0x0200;
    /// The client wants recursion.
    pub(in crate::dns) const RECURSION_DESIRED: u16 = 0x0100;
    /// Recursion is available.
    pub(in crate::dns) const RECURSION_AVAILABLE: u16 = 0x0080;
    /// The client disables DNSSEC validation (RFC 4035 section 3.2.2).
    pub(in crate::dns) const CHECKING_DISABLED: u16 = 0x0010;
    /// The bits of the opcode.
    pub(in crate::dns) const OPCODE: u16 = 0x7800;
    /// The bits of the response code.
    pub(in crate::dns) const CODE: u16 = 0x000f;
}

/// A response code: the six of RFC 1035 and the one of EDNS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Code(pub(crate) u16);

impl Code {
    pub(crate) const NO_ERROR: Code = Code(0);
    pub(crate) const FORM_ERR: Code = Code(1);
    pub(crate) const SERV_FAIL: Code = Code(2);
    pub(crate) const NX_DOMAIN: Code = Code(3);
    pub(crate) const NOT_IMP: Code = Code(4);
    pub(crate) const REFUSED: Code = Code(5);
    /// Unsupported EDNS version (RFC 6891 section 9); its upper bits are in the OPT record.
    pub(crate) const BAD_VERSION: Code = Code(16);
}

impl From<callboard_proto::dns::ResponseCode> for Code {
    fn from(code: callboard_proto::dns::ResponseCode) -> Code {
        use callboard_proto::dns::ResponseCode::{
            FormErr, NoError, NotImp, NxDomain, Refused, ServFail,
        };
        match code {
            NoError => Code::NO_ERROR,
            FormErr => Code::FORM_ERR,
            ServFail => Code::SERV_FAIL,
            NxDomain => Code::NX_DOMAIN,
            NotImp => Code::NOT_IMP,
            Refused => Code::REFUSED,
        }
    }
}
