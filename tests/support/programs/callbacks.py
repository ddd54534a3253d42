"""What is done as soon as a result is there."""

from concurrent.futures import ProcessPoolExecutor


def square(x):
    return x * x


def main():
    seen = []
    with ProcessPoolExecutor() as executor:
        for x in range(5):
            executor.submit(square, x).add_done_callback(
                lambda future: seen.append(future.result())
            )
    print(sorted(seen))


if __name__ == "__main__":
    main()
