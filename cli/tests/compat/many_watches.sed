# The two changes that the example many_watches.rs of 0.1.0 and 0.2.0 needs. See docs/upgrading.md.
s/timeout_ms: 10_000, op }/timeout_ms: 10_000, op: op.into() }/
s/reply\.end\b/End::<Answer>::from(reply.result.clone())/
