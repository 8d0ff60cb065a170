/* A module for fixtures.py: a value type, global data and key metadata, each with every kind of
 * saved value. It declares the few functions of the module API that it calls, so it needs no header. */
#include <stddef.h>
#include <stdint.h>

static int (*get_api)(const char *, void *);
static void *type;
static int metadata_class = -1;

static void *api(const char *name) {
    void *function = NULL;
    get_api(name, &function);
    return function;
}

#define CALL(result, name, ...) ((result (*)(__VA_ARGS__))api("RedisModule_" name))

static void save(void *io) {
    CALL(void, "SaveUnsigned", void *, uint64_t)(io, UINT64_MAX);
    CALL(void, "SaveSigned", void *, int64_t)(io, -7);
    CALL(void, "SaveFloat", void *, float)(io, 1.5f);
    CALL(void, "SaveDouble", void *, double)(io, 2.5);
    CALL(void, "SaveStringBuffer", void *, const char *, size_t)(io, "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", 30);
}

static void nothing(void) {}

static int set(void *ctx, void **argv) {
    void *key = CALL(void *, "OpenKey", void *, void *, int)(ctx, argv[1], 3);
    CALL(int, "ModuleTypeSetValue", void *, void *, void *)(key, type, &type);
    if (metadata_class >= 0) CALL(int, "SetKeyMeta", int, void *, uint64_t)(metadata_class, key, 1);
    CALL(void, "CloseKey", void *)(key);
    return CALL(int, "ReplyWithLongLong", void *, long long)(ctx, metadata_class >= 0);
}

int RedisModule_OnLoad(void **ctx) {
    get_api = ctx[0];
    CALL(void, "SetModuleAttribs", void *, const char *, int, int)(ctx, "sample", 1, 1);

    /* Version 2 of the methods; the last word asks for global data before and after the keys. */
    void *methods[10] = {(void *)2, nothing, save, [6] = nothing, nothing, save, (void *)3};
    type = CALL(void *, "CreateDataType", void *, const char *, int, void *)(ctx, "Sample-_9", 5, methods);

    if (api("RedisModule_CreateKeyMetaClass")) {
        void *config[14] = {(void *)1, [8] = nothing, save};
        metadata_class = CALL(int, "CreateKeyMetaClass", void *, const char *, int, void *)(ctx, "K-_1", 3, config);
    }
    return CALL(int, "CreateCommand", void *, const char *, void *, const char *, int, int, int)(
        ctx, "sample.set", set, "write", 1, 1, 1);
}
