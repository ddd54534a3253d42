"""A local function with a variable, and results one by one."""

import joblib


def scaler(factor):
    def scale(x):
        return x * factor

    return scale


def main():
    with joblib.parallel_config(backend="loky", n_jobs=2):
        parallel = joblib.Parallel(return_as="generator")
        print(sum(parallel(joblib.delayed(scaler(3))(x) for x in range(20))))


if __name__ == "__main__":
    main()
