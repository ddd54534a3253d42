"""Windows of an array."""

import joblib
import numpy as np

SIGNAL = np.sin(np.arange(50) / 5)


def mean(start, size=5):
    return float(SIGNAL[start : start + size].mean())


def main():
    with joblib.parallel_config(backend="loky", n_jobs=2):
        smooth = joblib.Parallel()(joblib.delayed(mean)(i) for i in range(0, 45, 5))
    print([round(x, 6) for x in smooth])


if __name__ == "__main__":
    main()
