"""The commands of the differential test, by family.

`[a|b]` is optional, `(a|b)` a choice, `{a}` repeats a few times, `{a}+` up to hundreds of times,
and `;` separates commands. `<name>` is an argument from episodes.py. A leading `!` marks a template
that is sent as it is: never corrupted, and never wrapped in a transaction or script.
"""

EXPIRY = "EX <seconds>|PX <millis>|EXAT <unix>|PXAT <unixms>"
FIELD = "(u1|u3|i4|u8|i13|u63|i64|u64) (<size>|#2)"
FIELD_WRITE = f"(SET {FIELD} <bits>|INCRBY {FIELD} <integer>)"
SIDE = "(LEFT|RIGHT)"
LIMIT = "[LIMIT <offset> <count>]"
COMBINE = (
    "(1 <zset> [WEIGHTS <score>]|2 <zset> (<zset>|<set>) [WEIGHTS <score> <score>]"
    "|3 <zset> <zset> <zset>) [AGGREGATE (SUM|MIN|MAX)]"
)
ZSETS = "(1 <zset>|2 <zset> (<zset>|<set>)|3 <zset> <zset> <zset>)"
SCAN = "0 [MATCH <pattern>] [COUNT (1|10|1000)]"
SORT = f"(<list>|<set>|<zset>) {LIMIT} [GET (#|w:*|h:*->f) [GET #]] [ASC|DESC]"
TRIM = "(MAXLEN [=] <size>|MINID [=] <id>)"
STREAMS = "STREAMS (<stream> <from>|<stream> <stream> <from> <from>)"
DELIVER = "STREAMS (<stream> (>|>|>|0|<id>)|<stream> <stream> > >)"

# Numbers near 2^63 stay under the name `big`: Redis would round their sums with fractions.
STRINGS = f"""
SET <string> <value> [NX|XX] [GET] [{EXPIRY}|KEEPTTL]
SET <string> <number>
(SETNX|GETSET|APPEND) <string> <value>
SETEX <string> <seconds> <value>
PSETEX <string> <millis> <value>
(MSET|MSETNX) {{<string> <value>}}
(GET|GETDEL|STRLEN) <string>
GETEX <string> [{EXPIRY}|PERSIST]
MGET {{<key>}}
(GETRANGE|SUBSTR) <string> <index> <index>
SETRANGE <string> <size> <value>
(INCR|DECR) <string>
(INCRBY|DECRBY) (<string> <index>|big <integer>)
INCRBYFLOAT <string> <fraction>
SETBIT <string> <size> (0|1)
GETBIT <string> <size>
BITCOUNT <string> [<index> <index> [BYTE|BIT]]
BITPOS <string> (0|1) [<index> [<index> [BYTE|BIT]]]
BITOP ((AND|OR|XOR) <string> {{<string>}}|NOT <string> <string>)
BITFIELD <string> {{[OVERFLOW (WRAP|SAT|FAIL)] (GET {FIELD}|{FIELD_WRITE})}}
BITFIELD_RO <string> {{GET {FIELD}}}
!MSET lcs:0 <text> lcs:1 <text> ; LCS lcs:0 lcs:1 [LEN] [IDX] [MINMATCHLEN <count>] [WITHMATCHLEN]
"""

KEYS = """
(DEL|UNLINK) <key> [<key>]
(EXISTS|TOUCH) {<key>}
(TYPE|PERSIST|TTL|PTTL|EXPIRETIME|PEXPIRETIME) <key>
EXPIRE <key> <seconds> [NX|XX] [GT|LT]
PEXPIRE <key> <millis> [NX|XX|GT|LT]
EXPIREAT <key> <unix> [NX|XX|GT|LT]
PEXPIREAT <key> <unixms> [NX|XX|GT|LT]
(RENAME|RENAMENX) <key> <key>
COPY <key> <key> [REPLACE]
OBJECT (ENCODING|REFCOUNT|FREQ|IDLETIME) <key>
MEMORY USAGE <key> [SAMPLES <count>]
KEYS (*|l*|*:1|?et:*|<pattern>)
!SCAN 0 [MATCH (*|s*|*:1)] [COUNT (1|10|1000)] [TYPE (string|hash|list|set|zset|stream)]
DBSIZE
!RANDOMKEY
!WATCH <key> <list> ; [RPUSH <list> <element> ;] [UNWATCH ;] MULTI ; LLEN <list> ; (EXEC|DISCARD)
!WATCH <hash> ; (HSET <hash> <element> 1|HDEL <hash> <element>|HLEN <hash>) ; MULTI ; EXEC
!WATCH <set> ; (SADD|SREM) <set> <element> ; MULTI ; EXEC
!WATCH <zset> ; (ZADD <zset> <score>|ZREM <zset>) <element> ; MULTI ; EXEC
"""

HASHES = f"""
(HSET|HSET|HMSET) <hash> {{<element> <value>}}+
HSET <hash> <element> <number>
HSETNX <hash> <element> <value>
(HGET|HEXISTS|HSTRLEN) <hash> <element>
(HMGET|HDEL) <hash> {{<element>}}+
(HLEN|HKEYS|HVALS|HGETALL) <hash>
HINCRBY <hash> (<element> <index>|big <integer>)
HINCRBYFLOAT <hash> <element> <fraction>
!HRANDFIELD <hash> [<index> [WITHVALUES]]
!HSCAN <hash> {SCAN}
COPY <hash> <hash> REPLACE
"""

LISTS = f"""
(LPUSH|RPUSH|LPUSHX|RPUSHX) <list> {{<element>}}+
(LPUSH|RPUSH) <list> {{<element>}}+
(LPOP|RPOP) <list> [<count>]
LLEN <list>
LINDEX <list> <index>
LRANGE <list> <index> <index>
LTRIM <list> (<index> <index>|1 -2|<count> -1)
LSET <list> <index> <element>
LINSERT <list> (BEFORE|AFTER) <element> <element>
LREM <list> (0|1|-1|<index>) <element>
LPOS <list> <element> [RANK (1|2|-1|-2|0)] [COUNT <count>] [MAXLEN <size>]
RPOPLPUSH <list> <list>
LMOVE <list> <list> {SIDE} {SIDE}
LMPOP (1 <list>|2 <list> <list>) {SIDE} [COUNT <count>]
(BLPOP|BRPOP) {{<list>}} <timeout>
BRPOPLPUSH <list> <list> <timeout>
BLMOVE <list> <list> {SIDE} {SIDE} <timeout>
BLMPOP <timeout> (1 <list>|2 <list> <list>) {SIDE} [COUNT <count>]
COPY <list> <list> REPLACE
"""

SETS = f"""
(SADD|SADD|SADD|SREM|SMISMEMBER) <set> {{<element>}}+
SISMEMBER <set> <element>
(SCARD|SMEMBERS) <set>
SMOVE <set> <set> <element>
(SINTER|SUNION|SDIFF) {{<set>}}
(SINTERSTORE|SUNIONSTORE|SDIFFSTORE) <set> {{<set>}}
SINTERCARD (1 <set>|2 <set> <set>) [LIMIT <count>]
!SPOP <set> [<count>]
!SRANDMEMBER <set> [<index>]
!SSCAN <set> {SCAN}
COPY <set> <set> REPLACE
"""

# Ranges by member are defined only if all scores are equal, so they have keys of their own.
SORTED_SETS = f"""
(ZADD|ZADD|ZADD) <zset> {{<score> <element>}}+
ZADD <zset> [NX|XX] [GT|LT] [CH] {{<score> <element>}}
ZADD <zset> [NX|XX] [GT|LT] INCR <score> <element>
ZINCRBY <zset> <score> <element>
(ZREM|ZMSCORE) <zset> {{<element>}}+
ZSCORE <zset> <element>
!(ZRANK|ZREVRANK) <zset> <element>
ZCARD <zset>
(ZCOUNT|ZREMRANGEBYSCORE) <zset> <bound> <bound>
(ZRANGE|ZREVRANGE) <zset> <index> <index> [WITHSCORES]
ZRANGE <zset> (<index> <index> REV|<bound> <bound> BYSCORE [REV] {LIMIT}) [WITHSCORES]
(ZRANGEBYSCORE|ZREVRANGEBYSCORE) <zset> <bound> <bound> [WITHSCORES] {LIMIT}
ZRANGESTORE <zset> <zset> (<index> <index> [REV]|<bound> <bound> BYSCORE [REV] {LIMIT})
ZREMRANGEBYRANK <zset> <index> <index>
(ZPOPMIN|ZPOPMAX) <zset> [<count>]
ZMPOP (1 <zset>|2 <zset> <zset>) (MIN|MAX) [COUNT <count>]
(BZPOPMIN|BZPOPMAX) {{<zset>}} <timeout>
BZMPOP <timeout> (1 <zset>|2 <zset> <zset>) (MIN|MAX) [COUNT <count>]
(ZUNION|ZINTER) {COMBINE} [WITHSCORES]
(ZUNIONSTORE|ZINTERSTORE) <zset> {COMBINE}
ZDIFF {ZSETS} [WITHSCORES]
ZDIFFSTORE <zset> {ZSETS}
ZINTERCARD {ZSETS} [LIMIT <count>]
!ZRANDMEMBER <zset> [<index> [WITHSCORES]]
!ZSCAN <zset> {SCAN}
!(ZADD|ZADD) <lex> {{0 <element>}}+
(ZLEXCOUNT|ZREMRANGEBYLEX) <lex> <lexbound> <lexbound>
(ZRANGEBYLEX|ZREVRANGEBYLEX) <lex> <lexbound> <lexbound> {LIMIT}
(ZRANGE|ZRANGESTORE <zset>) <lex> <lexbound> <lexbound> BYLEX [REV] {LIMIT}
!ZADD floats <float> a ; ZINCRBY floats <float> a ; ZRANGE floats 0 -1 WITHSCORES
COPY <zset> <zset> REPLACE
"""

# The ID `*` is predictable after an ID in the future. An exact trim completes an approximate one.
STREAM_ENTRIES = f"""
!{{XADD <stream> <newid> {{<element> <value>}} ;}}+ XLEN <stream>
(XADD|XADD) <stream> [NOMKSTREAM] [{TRIM}] <newid> {{<element> <value>}}
!XADD future 9999999999999-5 f v ; XADD future * f v
XLEN <stream>
(XRANGE|XREVRANGE) <stream> <idbound> <idbound> [COUNT <count>]
XDEL <stream> {{<id>}}
XTRIM <stream> {TRIM}
!EVAL <trim> 1 <stream> (MAXLEN <size>|MINID <id>)
XSETID <stream> (<id>|<newid>) [ENTRIESADDED <size>] [MAXDELETEDID <id>]
XREAD [COUNT <count>] [BLOCK 5] {STREAMS}
(XGROUP|XGROUP) CREATE <stream> <group> <from> [MKSTREAM] [ENTRIESREAD <count>]
XGROUP SETID <stream> <group> <from> [ENTRIESREAD <count>]
XGROUP (DESTROY <stream> <group>|(CREATECONSUMER|DELCONSUMER) <stream> <group> <consumer>)
(XREADGROUP|XREADGROUP) GROUP <group> <consumer> [COUNT <count>] {DELIVER}
XREADGROUP GROUP <group> <consumer> [COUNT <count>] [BLOCK 5] [NOACK] {DELIVER}
XACK <stream> <group> {{<id>}}+
XPENDING <stream> <group> [[IDLE <idle>] <idbound> <idbound> <count> [<consumer>]]
XCLAIM <stream> <group> <consumer> <idle> {{<id>}} [IDLE (0|1000000000)|TIME 1000] \
[RETRYCOUNT <count>] [FORCE] [JUSTID] [LASTID <id>]
XAUTOCLAIM <stream> <group> <consumer> <idle> <idbound> [COUNT <count>] [JUSTID]
XINFO STREAM <stream> [FULL [COUNT <count>]]
XINFO (GROUPS <stream>|CONSUMERS <stream> <group>)
COPY <stream> <stream> REPLACE
"""

# The order of ties under `BY … ALPHA`, and of a set under `BY nosort`, is undefined.
SORTING = f"""
(RPUSH <list>|SADD <set>) {{<element>}}+
ZADD <zset> {{<score> <element>}}+
!{{SET <weight> <number> ;}} HSET <weights> f <number>
(SORT|SORT_RO) {SORT} [ALPHA]
SORT {SORT} [ALPHA] STORE <list>
!(SORT|SORT_RO) {SORT} BY (w:*|h:*->f)
!SORT {SORT} BY (w:*|nosort) STORE sorted
!RPUSH unsorted {{<element>}} ; SORT unsorted BY nosort {LIMIT} [DESC] [GET w:*]
!ZADD ranked {{<score> <element>}} ; SORT ranked BY nosort {LIMIT} [DESC] [GET w:*]
"""

SCRIPTS = """
!(EVAL|EVAL_RO) <script> 1 <string> <value> <number>
!SCRIPT LOAD <script> ; (EVALSHA|EVALSHA_RO) <sha> 1 <string> <value> <number>
!(SCRIPT|FUNCTION) FLUSH ; EVALSHA <sha> 0
!EVAL <script> (-1|2|x) <string>
"""

UNIT = "(m|km|km|ft|mi)"
DETAILS = "[WITHCOORD] [WITHDIST] [WITHHASH]"
ORDER = "[ASC|DESC] [COUNT <count> [ANY]]"
AREA = (
    "(FROMMEMBER <element>|FROMLONLAT <longitude> <latitude>)"
    f" (BYRADIUS <distance>|BYBOX <distance> <distance>) {UNIT} {ORDER}"
)
GEO = f"""
!(GEOADD|GEOADD) <geo> {{<longitude> <latitude> <element>}}+
GEOADD <geo> [NX|XX] [CH] {{<longitude> <latitude> <element>}}
(GEOPOS|GEOHASH) <geo> {{<element>}}
GEODIST <geo> <element> <element> [{UNIT}]
(GEORADIUS|GEORADIUS_RO) <geo> <longitude> <latitude> <distance> {UNIT} {DETAILS} {ORDER}
(GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO) <geo> <element> <distance> {UNIT} {DETAILS} {ORDER}
GEORADIUS <geo> <longitude> <latitude> <distance> {UNIT} {ORDER} STORE <geo>
GEOSEARCH <geo> {AREA} {DETAILS}
GEOSEARCHSTORE <geo> <geo> {AREA}
!GEOSEARCHSTORE near <geo> {AREA} STOREDIST ; ZRANGE near 0 -1 ; DEL near
"""

HYPERLOGLOGS = """
(PFADD|PFADD) <hll> [{<element>}+]
PFADD <hll> {<text>}+
(PFCOUNT|PFMERGE) {<hll>} [<list>]
!PFDEBUG (ENCODING|DECODE|GETREG|TODENSE) <hll>
!GETRANGE <hll> 16 -1
"""

FUNCTIONS = """
!FUNCTION LOAD [REPLACE] <library>
!FUNCTION LOAD REPLACE <library> ; (FCALL|FCALL_RO) (f|F|g) 1 <string> <value> <number>
!(FCALL|FCALL_RO|FCALL) (f|g) (1|0|9|-1) <string> <value> <number>
!FUNCTION (LIST [LIBRARYNAME (l*|x)] [WITHCODE]|DELETE (lib|x)|STATS)
"""

# Each server restores what the other has dumped.
TRANSFERS = """
!(DUMP|DUMP) <key> ; RESTORE <key> (0|<millis>|-1) _ [REPLACE|REPLACE] [IDLETIME 5|FREQ 5]
!DUMP <key> ; RESTORE <key> <unixms> _ ABSTTL REPLACE
RESTORE <key> 0 <value>
!(MOVE <key>|COPY <key> <key> [REPLACE] DB) (0|2|2|3|-1|x)
!SELECT (2|3) ; KEYS * ; PTTL <key> ; (MOVE <key> 0|COPY <key> <key> DB 0 REPLACE) ; SELECT 0
!(SWAPDB 2 3|SWAPDB 0 2|SWAPDB 0 (0|x|-1))
(RPUSH <list>|SADD <set>|APPEND <string>|RPUSH <empty>|APPEND <empty>) <element>
(GET|DEL|TYPE|LPOP) <empty>
RENAME (<empty> <key>|<key> <empty>)
"""

FAMILIES = [STRINGS, KEYS, HASHES, LISTS, SETS, SORTED_SETS, STREAM_ENTRIES, SCRIPTS]
FAMILIES += [GEO, HYPERLOGLOGS, FUNCTIONS, TRANSFERS]

FIELDS = "<fields> (1 <element>|3 <element> <element> <element>)"
FIELD_EXPIRY = f"""
HSET <hash> {{<element> <value>}}+
(HEXPIRE <hash> <seconds>|HPEXPIRE <hash> <millis>) [NX|XX|GT|LT] {FIELDS}
(HEXPIREAT <hash> <unix>|HPEXPIREAT <hash> <unixms>) [NX|XX|GT|LT] {FIELDS}
(HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME|HPERSIST|HGETDEL) <hash> {FIELDS}
HGETEX <hash> [{EXPIRY}|PERSIST] {FIELDS}
HSETEX <hash> [NX|XX] [FNX|FXX] [{EXPIRY}|KEEPTTL] FIELDS (1|2 <element> 1) <element> <value>
!(HINCRBY|HSETNX) <hash> <element> 1
!(HLEN|HGETALL) <hash>
!(HDEL <hash> <element>|COPY <hash> <hash> REPLACE|RENAME <hash> <hash>)
!HSCAN <hash> {SCAN} NOVALUES
"""

VALKEY_ADDITIONS = f"""
SET <string> (a|b) [IFEQ (a|b)] [GET] [{EXPIRY}|KEEPTTL]
DELIFEQ <string> (a|b)
MSETEX (1|2 <string> a) <string> <value> [NX|XX] [{EXPIRY}|KEEPTTL]
!PTTL <string>
(ZRANK|ZREVRANK) <zset> <element> [WITHSCORE]
!ZSCAN <zset> {SCAN} NOSCORES
!GEOADD <geo> {{<longitude> <latitude> <element>}}+
!GEOSEARCH <geo> BYPOLYGON (3|4 12 44) 10 40 14 41 13.5 (43|44) (ASC|DESC) [WITHDIST]
"""

REDIS_8_STRINGS = f"""
SET <string> (a|b|5) [(IFEQ|IFNE) (a|b)|(IFDEQ|IFDNE) e6c632b61e964e1f] [GET]
DELEX <string> [(IFEQ|IFNE) (a|b)|(IFDEQ|IFDNE) e6c632b61e964e1f]
DIGEST <string>
!SET <string> <value>
INCREX (n|<string>) [BYINT <index>|BYFLOAT <fraction>] [LBOUND <index>] [UBOUND <size>] \
[SATURATE] [{EXPIRY}|PERSIST] [ENX]
!PTTL n ; [DEL n ;] GET n
BITOP (DIFF|DIFF1|ANDOR|ONE) <string> {{<string>}}
!(ZUNION|ZINTER) {ZSETS} AGGREGATE COUNT WITHSCORES
!HPEXPIREAT hash:0 4100000000000 {FIELDS}
!DUMP hash:0 ; RESTORE hash:1 0 _ REPLACE
"""

REFERENCES = "[KEEPREF|DELREF|ACKED]"
IDS = "IDS (1 <id>|3 <id> <id> <id>)"
# CLAIM's order depends on the clock, and differs after XNACK. So it has a COUNT only in a stream
# whose delivery times are set.
REDIS_8_STREAMS = f"""
!{{XADD <stream> <newid> f <value> ;}} XLEN <stream>
!XADD <stream> {REFERENCES} [{TRIM}] <newid> f v
!XTRIM <stream> {TRIM} {REFERENCES}
!XGROUP CREATE <stream> <group> 0
!XREADGROUP GROUP <group> <consumer> [COUNT 2] STREAMS <stream> >
!XREADGROUP GROUP <group> <consumer> [NOACK] CLAIM (<idle>|<idle>|-1|abc) STREAMS <stream> (>|>|0)
!DEL idle ; XADD idle 1 f a ; XADD idle 2 f b ; XADD idle 3 f c ; XGROUP CREATE idle g0 0 ; \
XREADGROUP GROUP g0 alice COUNT 2 STREAMS idle > ; XCLAIM idle g0 bob 0 1 TIME (1000|3000) ; \
[XCLAIM idle g0 bob 0 2 TIME 2000 ;] \
XREADGROUP GROUP g0 <consumer> COUNT (1|2|3) CLAIM <idle> STREAMS idle > ; XPENDING idle g0 - + 9
XDELEX <stream> {REFERENCES} {IDS}
XACKDEL <stream> <group> {REFERENCES} {IDS}
XNACK <stream> <group> (SILENT|FAIL|FATAL) {IDS} [RETRYCOUNT <size>] [FORCE]
!XPENDING <stream> <group> [- + 1000]
!XREAD STREAMS <stream> +
!XADD future 9999999999999-5 f v ; XADD future (IDMP (p|q) <element>|IDMPAUTO p) * f (a|b)
XCFGSET future [IDMP-DURATION (1000|2000)] [IDMP-MAXSIZE (2|100)]
"""

# The families whose commands are mixed, each with its reference server. Valkey cannot restore field expiries
# in the format of Redis, and only Redis 7 sorts the empty string as a number.
MIXES = [
    ("valkey-9", FAMILIES),
    ("valkey-9", [FIELD_EXPIRY, VALKEY_ADDITIONS]),
    ("redis-7", [SORTING, SETS]),
    ("redis-8", [REDIS_8_STRINGS, REDIS_8_STREAMS]),
]
REFERENCE_SERVERS = sorted({reference for reference, _ in MIXES})

# Every episode begins with keys of all types.
SETUP = """
!(FLUSHALL|FLUSHDB) [SYNC|ASYNC] ; SET string:0 <value> ; HSET hash:0 {<element> <value>}+
!RPUSH list:0 {<element>}+ ; SADD set:0 {<element>}+ ; ZADD zset:0 {<score> <element>}+
!XADD stream:0 <newid> f v ; XGROUP CREATE stream:0 g0 0 ; XGROUP CREATE stream:1 g0 $ MKSTREAM
"""

LUA = [
    "return {KEYS[1], ARGV[1], tonumber(ARGV[2]), false, true, {ok = 'fine'}, {err = 'E bad'}}",
    "return {1.9, -1.9, 'a', nil, 'unreached'}",
    "redis.setresp(3) return {{double = tonumber(ARGV[2])}, {map = {a = 1}}, {set = {a = 1}}, false}",
    "redis.call('set', KEYS[1], ARGV[1]) return redis.call('incrby', KEYS[1], ARGV[2])",
    "redis.call('set', KEYS[1], tonumber(ARGV[2]) / 3) error('after a write')",
    "redis.call('del', KEYS[1]) return redis.pcall('lpush', KEYS[1])",
    "return redis.call('no such command')",
    "return redis.call('get', {})",
    "return redis.error_reply('CODE ' .. ARGV[2])",
    "return redis.status_reply(ARGV[2])",
    "return redis.sha1hex(ARGV[1])",
    "return cjson.encode({ARGV[1], tonumber(ARGV[2]), {a = cjson.null}, {}})",
    "return cjson.decode(ARGV[2])",
    "return cmsgpack.pack({ARGV[1], tonumber(ARGV[2]), {a = true}})",
    "return {cmsgpack.unpack(cmsgpack.pack(ARGV[1], tonumber(ARGV[2])))}",
    "return {struct.unpack('>I2c0', struct.pack('>I2c0', #ARGV[1], ARGV[1]))}",
    "return {bit.tohex(#ARGV[1]), bit.bxor(#ARGV[1], -1), bit.rol(#ARGV[1], 30)}",
    "return {string.format('%5.2f %q', ARGV[2], ARGV[1]), tostring(ARGV[2] * 1e15)}",
    "undeclared = 1",
    "return undeclared",
    "return (",
    "#!lua flags=no-writes\nreturn redis.call('del', KEYS[1])",
]

TRIM_TWICE = (
    "return redis.call('xtrim', KEYS[1], ARGV[1], '~', ARGV[2])"
    " + redis.call('xtrim', KEYS[1], ARGV[1], ARGV[2])"
)

# Scripts that run their arguments as a command.
WRAPPERS = [
    b"return redis.call(unpack(ARGV))",
    b"return redis.pcall(unpack(ARGV))",
    b"redis.setresp(3) return redis.call(unpack(ARGV))",
]
