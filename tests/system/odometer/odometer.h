/* What the odometer needs of a board. process.c and ast1030.c provide it. */
enum { SECTOR = 4096 };
enum bug { NO_BUG, NO_CHECKSUM, ONE_SECTOR };

void odometer(const char *name, enum bug bug);

void flash_read(unsigned at, void *to, unsigned size);
void flash_program(unsigned at, const void *from, unsigned size);
void flash_erase(unsigned at);
void console_write(const char *text, unsigned size);
void broker_write(const char *packet, unsigned size);
void sleep_a_tick(void);
