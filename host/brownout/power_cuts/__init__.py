"""Builds every state that a power cut can leave in a program's storage, and checks what survives in each.

    result = search_power_cuts(build_micropython_program(image, {"app.py": b"..."}), duration_s=5.0)
    result = search_command(FolderTarget("./app {folder}", ...), Dialogue(), SearchOptions())

The program first runs without cuts, and every change of its storage is recorded. Then it starts from each state that a
cut in or after a change can leave. A program prints `promised KEY VALUE` once a value is durable, and `found KEY VALUE`
after each start. It may also find the value that was being written.

engine.py chooses the cuts, cut_trial.py makes one, and judge.py checks the promises. They drive a `Runner`: pico/ for
the emulated chip, or command_runner.py for a command on a `Target`, which is a flash file or a folder. Must not know
Brownout's own firmware.
"""
