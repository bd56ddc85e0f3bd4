#![no_main]
libfuzzer_sys::fuzz_target!(|bytes: &[u8]| zabkeeper_fuzz::targets::key_stores(bytes));
