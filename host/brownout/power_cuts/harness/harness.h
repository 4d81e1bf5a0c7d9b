/* A flash store under `brownout power-cuts`. Set the sizes here or with -D, and fill in store.c. */
#ifndef HARNESS_H
#define HARNESS_H
#include <stddef.h>
#include <stdint.h>

/* Few and small sectors fill up soon, which keeps the search short. Give the same sizes to --flash and --sector. */
#ifndef SECTOR_BYTES
#define SECTOR_BYTES 256
#endif
#ifndef SECTOR_COUNT
#define SECTOR_COUNT 4
#endif
#define FLASH_BYTES (SECTOR_BYTES * SECTOR_COUNT)

#ifndef KEY_COUNT
#define KEY_COUNT 4
#endif
#ifndef MIN_VALUE_BYTES
#define MIN_VALUE_BYTES 4
#endif
#ifndef MAX_VALUE_BYTES
#define MAX_VALUE_BYTES 16
#endif

/* NOR flash, for the library's driver. Each returns 0, or -1 for a range outside the flash. */
int flash_read(size_t address, void *data, size_t size);
int flash_program(size_t address, const void *data, size_t size); /* can only clear bits */
int flash_erase(size_t address, size_t size);                     /* whole sectors */

/* The three functions of store.c. A key has a number from 0, and a name: use whichever the library wants. */
int store_mount(void);                                                    /* 0, or an error; formats a blank flash */
int store_save(int key, const char *name, const void *value, size_t size); /* 0 once it is durable, or an error */
int store_load(int key, const char *name, void *value, size_t capacity);   /* its size; 0 or less if there is none */

#endif
