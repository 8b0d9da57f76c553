//! The state of engines between runs, and the metadata of programs.

use scatterhoard_script::{Aborted, Engine, Invocation, LogLevel, Program, ScriptId};

use crate::{Server, eval, invocation, run};

const LIBRARY: &[u8] = b"#!lua name=state
    local t = {}
    redis.register_function('grow', function() t[#t + 1] = ('x'):rep(1e6 + #t) return #t end)
    server.register_function{function_name = 'spin', callback = function() while true do end end,
        description = 'Endless.', flags = {'no-cluster', 'no-writes'}}";

#[test]
fn programs_have_their_metadata() {
    let mut engine = Engine::default();
    let script = engine.compile(b"return 1").unwrap();
    assert_eq!(ScriptId::parse(b"E0E1F9FABFC9D4800C877A703B823AC0578ff8db"), Some(script.id()));
    assert_eq!((ScriptId::parse(b"e0"), script.flags()), (None, None));
    assert!(engine.compile(b"#!lua flags=allow-oom\n").unwrap().flags().unwrap().allow_oom);
    let library = engine.load_library(LIBRARY).unwrap();
    let spin = &library.functions()[1];
    assert_eq!((library.name(), spin.description.as_deref()), ("state", Some("Endless.")));
    assert!(spin.flags.names().eq(["no-writes", "no-cluster"]));
}

#[test]
fn a_library_can_have_a_thousand_functions() {
    let functions =
        (0..1000).map(|n| format!("redis.register_function('f{n}', function() return {n} end)\n"));
    let source = format!("#!lua name=many\n{}", functions.collect::<String>());
    assert_eq!(Engine::default().load_library(source.as_bytes()).unwrap().functions().len(), 1000);
}

#[test]
fn scripts_still_run_after_they_left_the_cache() {
    let mut engine = Engine::default();
    let scripts: Vec<_> =
        (0..2500).map(|n| engine.compile(format!("return {n}").as_bytes()).unwrap()).collect();
    for (n, script) in scripts.iter().enumerate().rev() {
        assert_eq!(
            run(&mut engine, &invocation(Program::Script(script))),
            Ok(format!(r":{n}\r\n"))
        );
    }
}

#[test]
fn variables_of_a_library_are_reset_after_an_abort_and_when_they_are_too_large() {
    let mut engine = Engine::default();
    let library = &engine.load_library(LIBRARY).unwrap();
    let mut call = |name| run(&mut engine, &invocation(Program::Function { library, name }));
    assert_eq!([call("grow").unwrap(), call("grow").unwrap()], [r":1\r\n", r":2\r\n"]);
    assert_eq!(call("spin"), Err(Aborted::Stopped));
    assert_eq!(call("grow").unwrap(), r":1\r\n");
    assert!((0..40).any(|_| call("grow").unwrap() == r":1\r\n"));
}

#[test]
fn settings_last_for_one_run() {
    let mut engine = Engine::default();
    let probe = "return {math.random(1e9), cjson.encode(math.pi), false}";
    let before = eval(&mut engine, probe);
    eval(&mut engine, "math.randomseed(5) cjson.encode_number_precision(1) redis.setresp(3)")
        .unwrap();
    assert_eq!(eval(&mut engine, probe), before);
    let script = engine.compile(probe.as_bytes()).unwrap();
    assert_ne!(
        run(&mut engine, &Invocation { random_seed: 2, ..invocation(Program::Script(&script)) }),
        before
    );
}

#[test]
fn garbage_does_not_exhaust_the_memory() {
    let source = "collectgarbage('stop')
        local t = {} for i = 1, 28 do t[i] = ('x'):rep(1e5 + i) end
        for i = 1, 1e5 do local _ = {i} end";
    assert!(eval(&mut Engine::default(), source).is_ok());
}

#[test]
fn the_host_gets_log_messages() {
    let (mut engine, mut server) = (Engine::default(), Server::with_polls(100));
    let script = engine.compile(b"redis.log(redis.LOG_NOTICE, 'a', 1)").unwrap();
    server.run(&mut engine, &invocation(Program::Script(&script))).unwrap();
    assert_eq!(server.log, [(LogLevel::Notice, b"a 1".to_vec())]);
}

#[test]
fn a_new_json_module_has_its_own_settings() {
    let source = "cjson.encode_number_precision(2)
        local one, other = cjson.new(), cjson.new()
        one.encode_number_precision(3) one.decode_max_depth(1) other.decode('[[]]')
        assert(not pcall(one.decode, '[[]]') and one.null == cjson.null)
        return {ok = cjson.encode(1.234) .. ' ' .. one.encode(1.234) .. ' ' .. other.encode(1.234)}";
    assert_eq!(eval(&mut Engine::default(), source).unwrap(), r"+1.2 1.23 1.234\r\n");
}

#[test]
fn the_load_of_a_library_can_be_stopped() {
    let source = br"#!lua name=slow
        local s = ('\0'):rep(2^21 - 99) for i = 1, 5 do local _ = s <= s end
        redis.register_function('f', function() end)";
    let (mut engine, mut polls_count) = (Engine::default(), 0);
    let count = || {
        polls_count += 1;
        false
    };
    engine.load_library_until(source, count).unwrap();
    let stop_early = || {
        polls_count -= 1;
        polls_count == 15
    };
    let error = engine.load_library_until(source, stop_early).unwrap_err();
    assert!(error.to_string().ends_with("FUNCTION LOAD timeout"), "{error}");
}

#[test]
fn errors_name_the_module_through_which_a_library_registers() {
    for module in ["redis", "server"] {
        let source = format!("#!lua name=a\n{module}.register_function()");
        let error = Engine::default().load_library(source.as_bytes()).err().unwrap().to_string();
        assert!(error.contains(&format!("arguments to {module}.register_function")), "{error}");
    }
}
