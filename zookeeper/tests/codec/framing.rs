//! Lengths, headers, the handshake, and the end of a connection.

use crate::connection::{
    Connection, NEW_PASSWORD, SESSION, ZXID, encoded, failure, only_frame, raw_packet, read,
};
use std::assert_matches;
use zabkeeper_core::types::{Revision, SessionId};
use zabkeeper_tree::api::{Secret, ZkConnect, ZkError, ZkOp, ZkRead, ZkRequest, ZkResponse};
use zabkeeper_zookeeper::client::{ConnectRequest, ConnectResponse, Request, Response, SetWatches};
use zabkeeper_zookeeper::{
    CodecConfig, Decoded, FOUR_LETTER_WORDS, MAX_PACKET_BYTES, Opcode, ProtocolError,
};

fn parse_handshake(request: &ConnectRequest) -> ZkConnect {
    match Connection::before_handshake().connect(request) {
        ZkRequest::Connect(connect) => connect,
        other => panic!("not a handshake: {other:?}"),
    }
}

#[test]
fn handshake_reply_has_the_read_only_field_only_if_the_request_has_it() {
    for (read_only, request_bytes, reply_bytes) in [(None, 44, 36), (Some(true), 45, 37)] {
        let mut packet = Vec::new();
        ConnectRequest { read_only, ..ConnectRequest::new(10_000) }.encode(&mut packet);
        assert_eq!(only_frame(&packet).len(), request_bytes);
        let mut connection = Connection::before_handshake();
        connection.decode(&packet);
        assert_eq!(connection.codec.session(), None);

        let output = connection.encode(ZkResponse::Connected { session: SESSION, password: None });
        assert_eq!(only_frame(&output).len(), reply_bytes);
        let expected = ConnectResponse {
            timeout_millis: 10_000,
            session_id: 17,
            password: NEW_PASSWORD.into(),
            read_only: read_only.map(|_| false),
        };
        assert_eq!(ConnectResponse::decode(only_frame(&output)), Ok(expected));
        assert_eq!(connection.codec.session(), Some((SESSION, 10_000)));
    }
}

#[test]
fn read_only_flag_counts_only_if_the_server_has_that_mode() {
    for (allows_read_only, read_only, is_accepted) in [
        (true, Some(true), true),
        (true, Some(false), false),
        (true, None, false),
        (false, Some(true), false),
    ] {
        let mut config = CodecConfig::default();
        config.allows_read_only = allows_read_only;
        let mut connection = Connection::accept(config, "10.0.0.1");
        let request =
            connection.connect(&ConnectRequest { read_only, ..ConnectRequest::new(9_000) });
        let ZkRequest::Connect(connect) = request else { panic!("{request:?}") };
        assert_eq!(connect.accepts_read_only, is_accepted);
        if is_accepted {
            let output = connection.encode(ZkResponse::ConnectedReadOnly);
            let reply = ConnectResponse::decode(only_frame(&output)).unwrap();
            assert_eq!((reply.timeout_millis, reply.session_id), (9_000, -1));
            assert_eq!((reply.read_only, connection.codec.session()), (Some(true), None));
        }
    }
}

#[test]
fn session_timeout_is_clamped() {
    for (requested, granted) in [(-1, 4_000), (3_999, 4_000), (5_000, 5_000), (i32::MAX, 40_000)] {
        assert_eq!(parse_handshake(&ConnectRequest::new(requested)).timeout_millis, granted);
    }
}

#[test]
fn new_session_ignores_the_password_of_the_client() {
    let request = ConnectRequest { password: vec![], last_zxid_seen: -1, ..ConnectRequest::new(1) };
    let connect = parse_handshake(&request);
    assert_eq!((connect.session, connect.last_zxid_seen), (None, Revision::ZERO));
    assert_eq!(connect.secret, Secret::new(NEW_PASSWORD));
}

#[test]
fn resumed_session_keeps_its_password() {
    let session = ConnectResponse {
        timeout_millis: 6_000,
        session_id: 17,
        password: vec![9; 16],
        read_only: Some(false),
    };
    let request = ConnectRequest::resume(&session, 5);
    let connect = parse_handshake(&request);
    assert_eq!((connect.session, connect.secret), (Some(SESSION), Secret::new([9; 16])));
    assert_eq!(connect.last_zxid_seen, Revision::new(5));

    let mut connection = Connection::before_handshake();
    connection.connect(&request);
    let output = connection.encode(ZkResponse::Connected { session: SESSION, password: None });
    assert_eq!(ConnectResponse::decode(only_frame(&output)), Ok(session));
}

#[test]
fn password_of_another_length_resumes_no_session() {
    for length in [0, 15, 17] {
        let password = vec![0; length];
        let request = ConnectRequest { session_id: 17, password, ..ConnectRequest::new(1) };
        assert_eq!(parse_handshake(&request).session, Some(SessionId::new(u64::MAX)));
    }
}

#[test]
fn failed_resume_is_answered_with_zeros() {
    let mut connection = Connection::before_handshake();
    let password = vec![9; 16];
    connection.connect(&ConnectRequest { session_id: 17, password, ..ConnectRequest::new(1) });
    let output = connection.encode(ZkResponse::Error(ZkError::SessionExpired));
    let reply = ConnectResponse::decode(only_frame(&output)).unwrap();
    assert_eq!((reply.timeout_millis, reply.session_id, reply.password), (0, 0, vec![0; 16]));
    assert_eq!(connection.codec.session(), None);
}

#[test]
fn four_letter_word_gets_plain_text_and_ends_the_input() {
    for word in FOUR_LETTER_WORDS {
        let mut connection = Connection::before_handshake();
        let word: [u8; 4] = word.as_bytes().try_into().unwrap();
        assert_eq!(connection.codec.decode(&word[..3]), Ok(Decoded::Partial { min_bytes: 4 }));
        assert_eq!(connection.decode(&word), ZkRequest::FourLetterWord(word));
        assert_eq!(connection.codec.decode(b"\r\nmore"), Ok(Decoded::Partial { min_bytes: 0 }));
        assert_eq!(connection.encode(ZkResponse::Text(b"imok".as_slice().into())), b"imok");
    }
}

#[test]
fn input_without_a_possible_reply_is_an_error() {
    let invalid_length = |bytes| Err(ProtocolError::InvalidLength(i32::from_be_bytes(bytes)));
    let decode_first = |input: &[u8]| Connection::before_handshake().codec.decode(input);
    let decode_later = |input: &[u8]| Connection::established().codec.decode(input);
    assert_eq!(decode_first(b"GET / HTTP/1.1"), invalid_length(*b"GET "));
    assert_eq!(decode_first(&encoded(&Request::Ping)), Err(ProtocolError::InvalidHandshake));
    assert_eq!(decode_later(b"ruok"), invalid_length(*b"ruok"));
    assert_eq!(decode_later(&[255; 4]), Err(ProtocolError::InvalidLength(-1)));
    assert_eq!(decode_later(b"\0\0\0\x07\0\0\0\x01\0\0\0"), Err(ProtocolError::MissingHeader));
}

#[test]
fn packet_at_the_size_limit_is_accepted_and_a_larger_one_is_not() {
    let set_data = |data_bytes| {
        encoded(&Request::SetData {
            path: "/a".into(),
            data: Some(vec![1; data_bytes]),
            version: 0,
        })
    };
    let max_data_bytes = MAX_PACKET_BYTES - only_frame(&set_data(0)).len();
    let mut connection = Connection::established();
    let packet = set_data(max_data_bytes);
    let partial = Decoded::Partial { min_bytes: 4 + MAX_PACKET_BYTES };
    assert_eq!(connection.codec.decode(&packet[..4]), Ok(partial));
    let ZkRequest::Write(ops) = connection.decode(&packet) else { panic!("not a write") };
    assert_matches!(&ops[0], ZkOp::SetData { data: Some(it), .. } if it.len() == max_data_bytes);

    let too_large = set_data(max_data_bytes + 1);
    assert_eq!(
        connection.codec.decode(&too_large[..4]),
        Err(ProtocolError::InvalidLength(1 << 20))
    );
}

#[test]
fn any_xid_is_echoed_in_the_order_of_the_requests() {
    let xids = [0, 5, 5, 3, -8, -8, i32::MAX, i32::MIN];
    let request = Request::SetWatches(SetWatches::default());
    let mut connection = Connection::established();
    for xid in xids {
        let mut packet = Vec::new();
        request.encode(xid, &mut packet);
        connection.decode(&packet);
    }
    assert_eq!(connection.codec.stats().queued, xids.len());
    for xid in xids {
        let (header, _) = connection.reply(Opcode::SetWatches, ZkResponse::Empty);
        assert_eq!((header.xid, header.zxid, header.error), (xid, ZXID, 0));
    }
    let stats = connection.codec.stats();
    assert_eq!((stats.received, stats.sent, stats.queued), (9, 9, 0));
    assert_eq!((stats.last_opcode, stats.last_xid), (Some(Opcode::SetWatches), Some(i32::MAX)));
    assert_eq!(stats.last_zxid, ZXID);
}

#[test]
fn unknown_or_internal_opcode_is_the_last_request() {
    for code in [0, 10, 13, 20, 23, 108, -1, -10, i32::MIN] {
        let mut connection = Connection::established();
        assert_eq!(connection.decode(&raw_packet(code, |_| {})), ZkRequest::Disconnect, "{code}");
        let ignored = connection.codec.decode(&encoded(&Request::Ping));
        assert_eq!(ignored, Ok(Decoded::Partial { min_bytes: 0 }));
        assert_eq!(connection.reply(Opcode::Ping, ZkResponse::Empty).1, Response::Error(-6));
    }
}

#[test]
fn close_session_is_the_last_request() {
    let mut connection = Connection::established();
    assert_eq!(connection.send(&Request::CloseSession), ZkRequest::CloseSession);
    assert_eq!(connection.codec.decode(&[255; 4]), Ok(Decoded::Partial { min_bytes: 0 }));
    assert_eq!(connection.reply(Opcode::CloseSession, ZkResponse::Empty).1, Response::Empty);
}

#[test]
fn impossible_length_in_a_record_keeps_the_connection() {
    let mut connection = Connection::established();
    for length in [-2, i32::MIN, i32::MAX] {
        let bad_path = raw_packet(Opcode::GetData.code(), |writer| {
            writer.int(length).raw(&[0; 40]);
        });
        let bad_acl_count = raw_packet(Opcode::SetAcl.code(), |writer| {
            writer.string("/a").int(length).raw(&[0; 40]);
        });
        let bad_watch_count = raw_packet(Opcode::SetWatches.code(), |writer| {
            writer.long(0).int(length).raw(&[0; 40]);
        });
        for packet in [bad_path, bad_acl_count, bad_watch_count] {
            assert_eq!(connection.decode(&packet), failure(ZkError::Marshalling));
        }
    }
    assert_eq!(connection.send(&Request::Ping), read(ZkRead::Nothing));
}

#[test]
fn opcode_tables_agree() {
    for (index, opcode) in Opcode::ALL.into_iter().enumerate() {
        assert_eq!((opcode.index(), Opcode::from_code(opcode.code())), (index, Some(opcode)));
    }
}
