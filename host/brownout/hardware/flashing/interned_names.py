"""Names that every MicroPython has in flash, and that therefore take no heap on a board.

The RP2, Linux and WebAssembly ports of releases 1.25 to 1.28 all have them, as has 1.30's Linux port. They name
builtins, errors, the modules in every image, and the contents of those modules. Names that a compiled module refers to
by number come first, then the others, shortest first.
"""

# The interpreter and the compiler look these up by name, so nothing may be renamed to one of them.
RESERVED_NAMES = """
args close const coro count data done errno flush ioctl keys message name ph_key read readblocks readinto seek send
state sync throw value write writeblocks
"""

REUSABLE_NAMES = """
id abs all any chr dir end get int key len map ord pop pow sep set str sum zip bool copy dict eval exec find hash
iter join list main next open repr sort stop type bytes clear index items lower print range rfind round split start
strip super tuple upper append divmod extend format insert little locals lstrip remove rindex rsplit rstrip sorted
update values OSError getattr globals hasattr isalpha isdigit islower isspace isupper popitem replace reverse
setattr EOFError Ellipsis KeyError NoneType builtins bytecode endswith readline to_bytes Exception NameError
TypeError bytearray IndexError SystemExit ValueError from_bytes isinstance issubclass setdefault startswith
ImportError LookupError MemoryError SyntaxError classmethod micropython RuntimeError staticmethod OverflowError
AssertionError AttributeError ArithmeticError IndentationError KeyboardInterrupt ZeroDivisionError
NotImplementedError e f n r s gc io os pi rb re sz EIO GS8 INT PTR RAW add big bin buf cos doc erf exc exp hex inf
log max min nan oct ps1 ps2 run sin sub sys tan tau val vfs AUTO GZIP INT8 LONG Lock Loop Task UINT VOID ZLIB _mpy
_run acos argv asin atan blit ceil code cosh dest dump erfc exit fabs file fill fmod help imag json line load lock
log2 math mkfs mode modf path peek poll poly push real rect seed sinh sqrt stat tanh task tell text time usys wait
ARRAY EBADF EPERM Error Event INT16 INT32 INT64 MVLSB SHORT UINT8 ULONG acosh array ascii asinh atan2 atanh chdir
cmath crc32 deque dumps event expm1 floor frexp funcs gamma group heapq hline input ipoll isinf isnan ldexp loads
log10 match mkdir mount mtime phase pixel polar rmdir sleep slice stdin ticks trunc union vline BFINT8 BF_LEN BF_POS
EACCES EAGAIN EEXIST EINVAL EISDIR ENODEV ENOENT ENOMEM FileIO IOBase NATIVE POLLIN RGB565 RingIO UINT16 UINT32
UINT64 USHORT _build buffer cancel center choice decode digest enable encode filter future getcwd getter gmtime
is_set lgamma mktime modify module random rename scroll search select setter sha256 single sizeof stderr stdout
stream struct target umount unlink BFINT16 BFINT32 BFUINT8 BytesIO ENOBUFS FLOAT32 FLOAT64 POLLERR POLLHUP POLLOUT
_Remove abs_tol acquire closure collect compile default deflate degrees delattr deleter disable discard ellipse
fromhex hashlib heapify heappop hexlify indices isclose listdir maxsize modules newline popleft radians randint
rel_tol release statvfs time_ns timeout uctypes uniform version waiting BFUINT16 BFUINT32 EALREADY ENOTCONN GS2_HMSB
GS4_HMSB LONGLONG StringIO _asyncio _machine binascii bytes_at calcsize copysign cur_task encoding exc_type execfile
framebuf fromkeys function getvalue heappush ilistdir isfinite issubset kbd_intr keepends libc_ver mem_free mem_info
platform property readonly register reversed schedule sleep_ms sleep_us ticks_ms ticks_us wait_for DeflateIO
ETIMEDOUT MONO_HLSB MONO_HMSB MONO_VLSB TaskQueue ULONGLONG _io_queue addressof buffering byteorder dict_view
enumerate errorcode exception fill_rect frozenset generator heap_lock isenabled localtime mem_alloc opt_level
pack_into partition qstr_info randrange readlines stack_use threshold ticks_add ticks_cpu unhexlify BIG_ENDIAN
EADDRINUSE ECONNRESET EOPNOTSUPP a2b_base64 appendleft b2a_base64 difference isdisjoint issuperset memoryview
namedtuple pend_throw queue_read rpartition separators splitlines ticks_diff unregister EINPROGRESS FrameBuffer
OrderedDict _task_queue collections create_task getrandbits heap_unlock unpack_from wait_for_ms ECONNABORTED
EHOSTUNREACH FrameBuffer1 TimeoutError UnicodeError _exc_context _exc_handler bound_method bytearray_at current_task
intersection version_info LITTLE_ENDIAN TextIOWrapper CancelledError NotImplemented ThreadSafeFlag get_event_loop
implementation new_event_loop print_exception python_compiler _promote_to_task return_exceptions SingletonGenerator
StopAsyncIteration intersection_update symmetric_difference get_exception_handler set_exception_handler
call_exception_handler
"""
