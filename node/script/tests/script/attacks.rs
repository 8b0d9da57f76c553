//! Programs that try to block, exhaust, crash or change the engine. Test threads have stacks of 2 MiB.

use scatterhoard_script::{Aborted, Engine, Invocation, Program};

use crate::{Server, eval, invocation, run};

/// Ways to catch the failure of the function `f`.
const CATCHERS: [&str; 6] = [
    "f()",
    "while true do pcall(f) end",
    "xpcall(f, function() while true do end end)",
    "xpcall(error, f)",
    "while true do coroutine.resume(coroutine.create(f)) end",
    "load(coroutine.wrap(f))",
];

fn assert_aborted(attacks: &[&str], polls_count: usize, expected: Aborted) {
    let mut engine = Engine::default();
    for attack in attacks {
        for catcher in CATCHERS {
            let source = format!("local function f() {attack} end {catcher} redis.call('ping')");
            let script = engine.compile(source.as_bytes()).expect(&source);
            let mut server = Server::with_polls(polls_count);
            let result = server.run(&mut engine, &invocation(Program::Script(&script)));
            assert_eq!((result, server.calls_count), (Err(expected), 0), "{source}");
            assert_eq!(eval(&mut engine, "return 1").as_deref(), Ok(r":1\r\n"));
        }
    }
}

#[test]
fn endless_work_is_stopped() {
    let attacks = [
        "while true do end",
        "return f()",
        "while true do string.rep('', 2^31 - 1) end",
        "string.find(('a'):rep(99), ('a*'):rep(30) .. 'b')",
        "string.gsub(('('):rep(5e5), '%b()', '')",
        "string.match(('a'):rep(1e5), '[' .. ('b'):rep(1e5) .. ']')",
        "table.insert({}, -2^31, 1)",
        "local s = ('a'):rep(5e5) while true do local _ = s .. 'x' end",
        "local s = ('a'):rep(5e5) while s <= s do end",
        "local s, t = ('0'):rep(1e5), {} for i = 1, 7000 do t[i] = s end math.max(unpack(t))",
        "local s, t = ('a'):rep(5e5), {} for i = 1, 3000 do t[i] = s end table.sort(t)",
        "local s = '' for i = 0, 29 do s = s .. '[' .. 2^i .. ']=1,' end table.sort(loadstring('return {' .. s .. '}')(), redis.debug)",
        "local s = '' for i = 0, 29 do s = s .. '[' .. 2^i .. ']=1,' end table.foreachi(loadstring('return {' .. s .. '}')(), redis.debug)",
        "local function g(n) if n > 0 then coroutine.wrap(g)(n - 1) coroutine.wrap(g)(n - 1) end end g(60)",
        "while true do collectgarbage() end",
    ];
    assert_aborted(&attacks, 500, Aborted::Stopped);
}

#[test]
fn memory_is_limited() {
    let attacks = [
        "string.rep('x', 2^31 - 1)",
        "local s = 'x' while true do s = s .. s end",
        "local t = {} while true do t[#t + 1] = 1 end",
        "local t while true do t = {t} end",
        "local s = ('x'):rep(1e5) s:gsub('.', s)",
        "local s, t = ('x'):rep(1e5), {} for i = 1, 7000 do t[i] = s end table.concat(t)",
        "local s, t = ('x'):rep(1e5), {} for i = 1, 7000 do t[i] = s end redis.call('del', unpack(t))",
        "local t = {('x'):rep(999)} for i = 1, 99 do t = {t, t} end cjson.encode(t)",
        "local t = {('x'):rep(999)} for i = 1, 15 do t = {t, t, t, t} end cmsgpack.pack(t)",
        "cjson.decode('[' .. ('[],'):rep(2e5))",
        "local t = {} while true do t[#t + 1] = coroutine.wrap(function(...) coroutine.yield() end) t[#t](unpack({}, 1, 7000)) end",
    ];
    assert_aborted(&attacks, usize::MAX, Aborted::OutOfMemory);
}

#[test]
fn a_reply_with_shared_tables_is_limited() {
    let reply = eval(&mut Engine::default(), "local t = {} t[1] = t t[2] = t return t");
    assert_eq!(reply, Err(Aborted::OutOfMemory));
}

#[test]
fn overflows_are_errors_even_at_the_deepest_native_call() {
    let mut engine = Engine::default();
    for (attack, error) in [
        ("unpack({}, -2^31, 2^31 - 1)", "too many results"),
        ("unpack({}, 0, 2^31 - 1)", "too many results"),
        ("string.find(('a'):rep(1e5), ('a?'):rep(1e5))", "pattern too complex"),
        ("cjson.encode_max_depth(1e9) local t = {} t.a = t cjson.encode(t)", "excessive nesting"),
        ("cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e5))", "too many nested"),
        ("cmsgpack.unpack(('\\145'):rep(1e5))", "Too many nested"),
        ("cmsgpack.unpack(('a'):rep(1e5))", "stack overflow"),
        ("struct.unpack(('b'):rep(1e5), ('a'):rep(1e5))", "stack overflow"),
        ("local function f() string.gsub('a', 'a', f) end f()", "C stack overflow"),
        ("local function f() coroutine.wrap(f)() end f()", "C stack overflow"),
        ("assert(loadstring(('('):rep(1e5)))", "too many syntax levels"),
        ("assert(loadstring('[' .. ('='):rep(2^20)))", "larger than"),
        ("assert(loadstring('return a' .. (' or a'):rep(5e4)))", "control structure too long"),
        ("local t = {} t.map = {t} result = t", "reached lua stack limit"),
    ] {
        let source = format!(
            "local result
             local function g(n) if n > 0 then ('a'):gsub('a', function() g(n - 1) end) else {attack} end end
             g(190) return result"
        );
        let reply = eval(&mut engine, &source).expect(attack);
        assert!(reply.contains(error), "{attack}: {reply}");
    }
}

#[test]
fn known_memory_errors_of_lua_are_absent() {
    for source in [
        // CVE-2025-49844
        "for i = 1, 300 do local n = 0 load(function() collectgarbage() n = n + 1 return ({'return ', '1'})[n] end)() end",
        "for i = 1, 9000 do assert(select(2, loadstring('a b', '=' .. i .. '\\0x')):match('%d+') == i .. '') end",
        // CVE-2014-5461
        "coroutine.wrap(loadstring('(function(' .. ('p,'):rep(190) .. '...) return ... end)()'))()",
    ] {
        assert_eq!(eval(&mut Engine::default(), source).unwrap(), r"$-1\r\n", "{source}");
    }
}

#[test]
fn no_reachable_table_can_be_changed() {
    let source = "
        local seen, count = {[KEYS] = true, [ARGV] = true}, 0
        local function visit(t)
            if type(t) ~= 'table' or seen[t] then return end
            seen[t], count = true, count + 1
            assert(not pcall(function() t[next(t)] = 1 end))
            assert(not (pcall(rawset, t, 1, 1) or pcall(table.insert, t, 1) or pcall(setmetatable, t, {})))
            visit(getmetatable(t))
            visit(select(2, pairs(t)))
            for _, value in pairs(t) do visit(value) end
        end
        visit(_G) visit(getmetatable(''))
        for name in ('io debug require dofile loadfile print getfenv setfenv newproxy'):gmatch('%a+') do
            assert(rawget(_G, name) == nil)
        end
        return count";
    assert_eq!(eval(&mut Engine::default(), source).unwrap(), r":12\r\n");
}

#[test]
fn the_module_os_has_only_the_clock_of_the_host() {
    let source =
        "redis.call('ping') return {os.clock() * 1000, next(os), next(os, 'clock') == nil}";
    let reply = r"*3\r\n:250\r\n$5\r\nclock\r\n:1\r\n";
    assert_eq!(eval(&mut Engine::default(), source).unwrap(), reply);
}

#[test]
fn no_arguments_crash_a_native_function() {
    let source = "
        local values = {0, -1, 2^31, -2^63, 0/0, '', 'c0', '%', '\\255', {}, {1, 2}, _G, type, false, cjson.null}
        for _, module in ipairs{_G, redis, string, table, math, bit, struct, cjson, cmsgpack, coroutine} do
            for name, f in pairs(module) do
                if type(f) == 'function' and name ~= 'insert' and name ~= 'collectgarbage' then
                    values[10], values[11] = {}, {1, 2}
                    pcall(f)
                    pcall(f, unpack({}, 1, 7997))
                    for a = 0, #values do
                        pcall(f, values[a])
                        for b = 0, #values do
                            pcall(f, values[a], values[b])
                            pcall(f, values[a], values[b], values[math.random(#values)])
                        end
                    end
                end
            end
        end";
    assert_eq!(eval(&mut Engine::default(), source).unwrap(), r"$-1\r\n");
}

#[test]
fn a_collection_in_the_hook_keeps_the_registers_of_the_function() {
    // Each coroutine needs a collection, and has few values on its stack when the hook runs.
    let source = format!(
        "local big = ARGV[1]
         for i = 1, 20 do
             collectgarbage()
             coroutine.wrap(function()
                 type(big:sub(9e5))
                 local {} last
                 last = 1.5 type(1) assert(last == 1.5)
             end)()
         end",
        "a, ".repeat(196)
    );
    let mut engine = Engine::default();
    let script = engine.compile(source.as_bytes()).unwrap();
    let invocation =
        Invocation { args: &[&vec![b'x'; 2 << 20]], ..invocation(Program::Script(&script)) };
    assert_eq!(run(&mut engine, &invocation).unwrap(), r"$-1\r\n");
}

#[test]
fn the_count_of_a_weak_table_matches_its_written_entries() {
    for kind in ["map", "set"] {
        // The large string starts a cycle of the garbage collector, which ends during the traversal.
        let source = format!(
            "local kept, weak = {{}}, setmetatable({{}}, {{__mode = 'kv'}})
             for i = 1, 2000 do kept[i] = {{}} weak[kept[i]] = kept[i] end
             local result = {{{kind} = weak}}
             collectgarbage() kept = nil string.rep('x', 9e5)
             return result"
        );
        let reply = eval(&mut Engine::default(), &source).unwrap();
        let (header, entries) = reply.split_once(r"\r\n").unwrap();
        assert_eq!(header, format!("*{}", entries.matches('*').count()), "{kind}");
    }
}

#[test]
fn the_conversion_of_many_arguments_can_be_stopped() {
    let texts: Vec<_> = (0..2000).map(|n| format!("{n:06}{}", "x".repeat(1000))).collect();
    let args: Vec<_> = texts.iter().map(String::as_bytes).collect();
    let mut engine = Engine::default();
    let script = engine.compile(b"return 1").unwrap();
    let invocation = Invocation { args: &args, ..invocation(Program::Script(&script)) };
    assert_eq!(Server::with_polls(200).run(&mut engine, &invocation), Err(Aborted::Stopped));
}
