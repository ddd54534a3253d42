"""A picture, line by line."""

from concurrent.futures import ProcessPoolExecutor

WIDTH, HEIGHT, DEPTH = 64, 20, 30


def line(y):
    def depth(c):
        z = 0
        for i in range(DEPTH):
            z = z * z + c
            if abs(z) > 2:
                return i
        return DEPTH

    points = (complex(3.5 * x / WIDTH - 2.5, 2 * y / HEIGHT - 1) for x in range(WIDTH))
    return "".join(" .:-=+*#%@"[9 * depth(c) // DEPTH] for c in points)


def main():
    with ProcessPoolExecutor() as executor:
        print(*executor.map(line, range(HEIGHT), chunksize=5), sep="\n")


if __name__ == "__main__":
    main()
