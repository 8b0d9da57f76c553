//! Generates valid Lua from any bytes, because most mutations of a source text are syntax errors.
//!
//! Each byte selects a template. Templates have holes: `$S` for a statement, `$E` for an expression, `$F` for
//! a function of the API, `$V` for a variable, `$N` for a number, `$T` for a text, `$M` for the name of a
//! special field, and `$B` for a string with the next bytes of the input.

/// Deeper holes get the first template, which keeps the source below Lua's limit of 200 levels.
const DEPTH_MAX: usize = 12;

const STATEMENTS: &[&str] = &[
    "a = a;",
    "$S $S",
    "$V = $E;",
    "$V, $V = select(2, pcall($F, $E));",
    "$V, $V = select(2, pcall($F, $E, $E));",
    "$V, $V = select(2, pcall($F, $E, $E, $E));",
    "$V, $V = select(2, pcall($F, $V, $V));",
    "$V[$E] = $E;",
    "$V.$M = $E;",
    "$F($E, $E);",
    "pcall(function(...) $S end, $E);",
    "$V = select(2, xpcall(function(...) $S end, function(...) $S return $E end));",
    "$V = function(...) $S return $E end;",
    "$V = coroutine.create(function(...) $S coroutine.yield($E) $S end);",
    "$V = coroutine.wrap(function(...) while true do $S $V = coroutine.yield($E) end end);",
    "setmetatable($V, {$M = function(...) $S return $E end});",
    "setmetatable($V, {__mode = 'kv', $M = $E});",
    "for i = 1, $N do $S end",
    "for i = 1, $N do $V[i] = $E end",
    "for i = 1, $N do $V = {$V, $M = $V} end",
    "for a, b in pairs($E) do $S end",
    "for a, b in string.gmatch($E, $E) do $S end",
    "while $E do $S if $E then break end $S if $E then break end end",
    "repeat local $V = $E; $S until $E;",
    "if $E then $S elseif $E then $S elseif $E then $S else $S end",
    "do local $V = $E; $S end",
    "do return $E end",
    "collectgarbage();",
    "collectgarbage('step', $N);",
    "redis.setresp(3);",
    "do local function r(n, ...) if n > 0 then r(n - 1, ...) else $S end end r($N, $E) end",
    "do local function r(n, ...) if n > 0 then pcall(r, n - 1) else $S end end r($N) end",
];

const EXPRESSIONS: &[&str] = &[
    "a",
    "$V",
    "$N",
    "$T",
    "$B",
    "$F",
    "nil",
    "true",
    "false",
    "...",
    "cjson.null",
    "_G",
    "ARGV[3]",
    "{}",
    "{$E, $E, $E}",
    "{$M = $E}",
    "{[$E] = $E}",
    "$V[$E]",
    "$V($E)",
    "$F()",
    "$F($E)",
    "$F($E, $E)",
    "$F($E, $E, $E)",
    "$F($E, $E, $E, $E)",
    "($E .. $E)",
    "($T .. $T .. $T)",
    "($E + $E)",
    "($E % $E)",
    "(- $E)",
    "(#$E)",
    "($E < $E)",
    "($E <= $E)",
    "($E == $E)",
    "($E and $E or not $E and $E)",
    "string.rep($E, $N)",
    "unpack($V, 1, $N)",
    "loadstring($E, $E)",
    "function(...) $S return $E end",
    "function(a, b, ...) $S return arg, ... end",
    "setmetatable({}, {$M = $E})",
    "cjson.decode(cjson.encode($E))",
    "cmsgpack.unpack(cmsgpack.pack($E, $E))",
    "redis.pcall('get', $E)",
];

const FUNCTIONS: &str = "type assert collectgarbage error getmetatable ipairs load loadstring next pairs \
    pcall rawequal rawget rawset select setmetatable tonumber tostring unpack xpcall coroutine.create \
    coroutine.resume coroutine.running coroutine.status coroutine.wrap coroutine.yield string.byte \
    string.char string.dump string.find string.format string.gmatch string.gsub string.lower string.match \
    string.rep string.reverse string.sub table.concat table.foreach table.foreachi table.getn table.insert \
    table.maxn table.remove table.sort math.floor math.frexp math.ldexp math.max math.random \
    math.randomseed bit.arshift bit.band bit.rol bit.tohex struct.pack struct.size struct.unpack \
    cjson.decode cjson.encode cjson.new cjson.encode_sparse_array cjson.encode_invalid_numbers \
    cjson.encode_max_depth cjson.encode_number_precision cjson.decode_array_with_array_mt cmsgpack.pack \
    cmsgpack.unpack cmsgpack.unpack_limit cmsgpack.unpack_one redis.call redis.pcall redis.log \
    redis.sha1hex redis.error_reply redis.status_reply redis.acl_check_cmd";

const NUMBERS: &str = "0 1 2 3 (-1) 0.5 20 100 190 199 255 1000 7990 8000 19990 1e5 (2^31-1) (2^31) \
    (-2^31) (2^53) (-2^63) 1e308 (1/0) (0/0)";

const TEXTS: &str = r#"'' 'a' '\0' '12' '#' '.' '(.-)' '()' '%b()' '%f[%w]' '[^a-z]*' '^' '%1' '%s' '%q'
    '%99.99f' '%-5d' '%c' '>I2' '!8' 'c0' 's' 'i16' 'd' '[' '{"a":' '"\\ud83d"' '\145' '\129' '\221'
    'return...' 'count' 'k' ([[a[[b]])"#;

const FIELDS: &str = "x __index __newindex __call __concat __lt __le __eq __len __add __unm __tostring \
    __metatable __mode __gc __is_cjson_array ok err map set double big_number verbatim_string format string";

/// Returns a script, or a library with one function.
pub(super) fn source(choices: &[u8], is_function: bool) -> Vec<u8> {
    let mut generator = Generator { choices, out: Vec::new() };
    if is_function {
        generator.expand("#!lua name=l\n", 0);
    }
    generator.expand("local a, b, c, d = {1, 2, 3}, {}, 'text', 1; ", 0);
    if is_function {
        generator.expand("$S redis.register_function('f', function(KEYS, ARGV, ...) ", 0);
    }
    while !generator.choices.is_empty() {
        generator.expand("$S ", 0);
    }
    generator.expand(if is_function { "return {a, b, c} end)" } else { "return {a, b, c}" }, 0);
    generator.out
}

struct Generator<'a> {
    choices: &'a [u8],
    out: Vec<u8>,
}

impl Generator<'_> {
    /// Returns 0 after the end of the input.
    fn choice(&mut self) -> usize {
        self.choices.split_off_first().map_or(0, |&byte| byte.into())
    }

    fn expand(&mut self, template: &str, depth: usize) {
        let mut parts = template.split('$');
        self.out.extend(parts.next().unwrap_or_default().bytes());
        for part in parts {
            let (hole, text) = part.split_at(1);
            let choice = if depth < DEPTH_MAX { self.choice() } else { 0 };
            match hole {
                "S" => self.expand(STATEMENTS[choice % STATEMENTS.len()], depth + 1),
                "E" => self.expand(EXPRESSIONS[choice % EXPRESSIONS.len()], depth + 1),
                "F" => self.word(FUNCTIONS, choice),
                "V" => self.word("a b c d", choice),
                "N" => self.word(NUMBERS, choice),
                "T" => self.word(TEXTS, choice),
                "M" => self.word(FIELDS, choice),
                "B" => self.string(choice % 24),
                _ => unreachable!("no hole ${hole}"),
            }
            self.out.extend(text.bytes());
        }
    }

    fn word(&mut self, words: &str, choice: usize) {
        let words: Vec<_> = words.split_ascii_whitespace().collect();
        self.out.extend(words[choice % words.len()].bytes());
    }

    fn string(&mut self, length: usize) {
        let escapes: String = (0..length).map(|_| format!("\\{}", self.choice())).collect();
        self.out.extend(format!("'{escapes}'").bytes());
    }
}
