//! The former names of public items. Each module here is re-exported, hidden, by its namesake.

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::{
        MAX_DATAGRAM_BYTES as MAX_DATAGRAM, MAX_VOTE_BYTES as MAX_VOTE, ReplyEncoder as Replies,
        fragments as pieces,
    };
}

pub(crate) mod client {
    #[doc(hidden)]
    pub use crate::client::{
        ReplyKind as Outline, count_txn_elements as elements,
        count_txn_elements_up_to as elements_up_to, decode_reply_kind as decode_outline,
        encode_result as encode_end, peek_request_id as id_at_start,
    };
}

pub(crate) mod fragments {
    #[doc(hidden)]
    pub use crate::fragments::{
        FRAGMENT_BYTES as PIECE, MAX_UNFRAGMENTED_BYTES as WHOLE, Reassembler as Assembly,
        first_frame_len as first, is_fragment as is_piece, write_fragmented as put,
    };
}

pub(crate) mod frame {
    #[doc(hidden)]
    pub use crate::frame::{
        FrameStart as Begun, HEADER_BYTES as HEADER, missing_bytes as missing,
        write_supported_versions as put_versions,
    };
}
