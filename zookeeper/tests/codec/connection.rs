//! A codec with the client's encoding in front of it, and the test in place of the service.

use std::sync::Arc;
use zabkeeper_core::types::{Revision, SessionId};
use zabkeeper_tree::api::{
    Op, Path, RequestResult, Response as StoreResponse, Secret, ZkError, ZkOp, ZkRead, ZkRequest,
    ZkResponse, ZkStat,
};
use zabkeeper_tree::service::{InboundRequest, Reply};
use zabkeeper_zookeeper::client::{
    ConnectRequest, Create, CreateFlags, ReplyHeader, Request, Response, split_frame,
};
use zabkeeper_zookeeper::jute::Writer;
use zabkeeper_zookeeper::{Codec, CodecConfig, Decoded, Opcode};

pub(crate) const NEW_PASSWORD: [u8; 16] = *b"0123456789abcdef";
pub(crate) const SESSION: SessionId = SessionId::new(17);
pub(crate) const XID: i32 = 7;
pub(crate) const ZXID: i64 = 42;

pub(crate) const STAT: ZkStat = ZkStat {
    czxid: 1,
    mzxid: 2,
    ctime: 3,
    mtime: 4,
    version: 5,
    cversion: 6,
    aversion: 7,
    ephemeral_owner: 8,
    data_length: 9,
    num_children: 10,
    pzxid: 11,
};

pub(crate) struct Connection {
    pub(crate) codec: Codec,
}

impl Connection {
    pub(crate) fn accept(config: CodecConfig, client_ip: &str) -> Self {
        let password = Secret::new(NEW_PASSWORD);
        Self { codec: Codec::new(Arc::new(config), client_ip.parse().unwrap(), password) }
    }

    pub(crate) fn before_handshake() -> Self {
        Self::accept(CodecConfig::default(), "10.0.0.1")
    }

    pub(crate) fn established() -> Self {
        Self::before_handshake().with_session()
    }

    pub(crate) fn with_session(mut self) -> Self {
        self.connect(&ConnectRequest::new(10_000));
        self.encode(ZkResponse::Connected { session: SESSION, password: None });
        self
    }

    pub(crate) fn connect(&mut self, request: &ConnectRequest) -> ZkRequest {
        let mut packet = Vec::new();
        request.encode(&mut packet);
        self.decode(&packet)
    }

    pub(crate) fn decode_inbound(&mut self, packet: &[u8]) -> InboundRequest {
        match self.codec.decode(packet) {
            Ok(Decoded::Request { request, consumed_bytes, .. }) => {
                assert_eq!(consumed_bytes, packet.len());
                request
            }
            other => panic!("not a request: {other:?}"),
        }
    }

    pub(crate) fn decode(&mut self, packet: &[u8]) -> ZkRequest {
        match self.decode_inbound(packet).op {
            Ok(Op::ZooKeeper(request)) => request,
            other => panic!("not a ZooKeeper request: {other:?}"),
        }
    }

    pub(crate) fn send(&mut self, request: &Request) -> ZkRequest {
        self.decode(&encoded(request))
    }

    /// Sends a write that is not a multi.
    pub(crate) fn send_write(&mut self, request: &Request) -> ZkOp {
        only_op(self.send(request))
    }

    pub(crate) fn encode(&mut self, response: ZkResponse) -> Vec<u8> {
        let is_event = matches!(response, ZkResponse::Event(_));
        let result = RequestResult::Done {
            revision: Revision::new(ZXID.cast_unsigned()),
            response: StoreResponse::ZooKeeper(response),
        };
        let mut output = Vec::new();
        self.codec.encode(Reply { id: 0, result: &result, is_event }, &mut output);
        output
    }

    /// Answers the oldest request, and decodes the reply as a client would.
    pub(crate) fn reply(
        &mut self,
        opcode: Opcode,
        response: ZkResponse,
    ) -> (ReplyHeader, Response) {
        let output = self.encode(response);
        let (header, record) = ReplyHeader::decode(only_frame(&output)).unwrap();
        (header, Response::decode(opcode, header, record).unwrap())
    }

    pub(crate) fn round_trip(&mut self, request: &Request, response: ZkResponse) -> Response {
        self.send(request);
        self.reply(request.opcode(), response).1
    }
}

pub(crate) fn encoded(request: &Request) -> Vec<u8> {
    let mut packet = Vec::new();
    request.encode(XID, &mut packet);
    packet
}

pub(crate) fn raw_packet(code: i32, write_record: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut packet = Vec::new();
    Writer::new(&mut packet).packet(|writer| write_record(writer.int(XID).int(code)));
    packet
}

pub(crate) fn only_frame(output: &[u8]) -> &[u8] {
    let (packet, consumed_bytes) = split_frame(output).unwrap().unwrap();
    assert_eq!(consumed_bytes, output.len());
    packet
}

pub(crate) fn only_op(request: ZkRequest) -> ZkOp {
    match request {
        ZkRequest::Write(mut ops) if ops.len() == 1 => ops.remove(0),
        other => panic!("not a single write: {other:?}"),
    }
}

pub(crate) fn path(text: &str) -> Path {
    Path::parse(text).unwrap()
}

pub(crate) fn create(path: &str) -> Create {
    Create::new(path, None, CreateFlags::Persistent)
}

pub(crate) const fn read(read: ZkRead) -> ZkRequest {
    ZkRequest::Read { read, watch: false }
}

pub(crate) const fn failure(error: ZkError) -> ZkRequest {
    read(ZkRead::Fail(error))
}
