"""Objects that a worker stores and the script reads."""

import pickle
from concurrent.futures import ProcessPoolExecutor


class Track:
    def __init__(self, title, seconds):
        self.title, self.seconds = title, seconds

    def __eq__(self, other):
        return vars(self) == vars(other)


def stored(title):
    return pickle.dumps([Track(title, len(title) * 60)])


def main():
    with ProcessPoolExecutor() as executor:
        tracks = [pickle.loads(data)[0] for data in executor.map(stored, ["Blue", "So What"])]
    print([track.seconds for track in tracks], tracks[0] == Track("Blue", 240))


if __name__ == "__main__":
    main()
