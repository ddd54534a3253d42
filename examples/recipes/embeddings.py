"""Embeds the texts in `texts/` with a small model. A later run computes only the files that are
missing or have changed. It needs `pip install onnxruntime 'tokenizers>=1' huggingface_hub`."""

from pathlib import Path

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import CompiledTokenizer, Tokenizer

import hustings as hs

MODEL, TOKENIZER = "model/onnx/model.onnx", "model/tokenizer.json"


@hs.per_runner
def model() -> tuple[CompiledTokenizer, onnxruntime.InferenceSession]:
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1  # each runner has one core
    return Tokenizer.from_file(TOKENIZER).compile(), onnxruntime.InferenceSession(MODEL, options)


@hs.task(cache=True, depends_on=lambda path: [path, MODEL, TOKENIZER])
def embed(path: Path) -> np.ndarray:
    """Return a vector of length 1 for each line."""
    tokenizer, session = model()
    lines = tokenizer.encode_batch(path.read_text().splitlines())
    ids = np.array([x.ids for x in lines], np.int64)
    mask = np.array([x.attention_mask for x in lines], np.int64)
    given = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
    sums = (session.run(None, given)[0] * mask[..., None]).sum(axis=1)
    return np.asarray(sums / np.linalg.norm(sums, axis=1, keepdims=True))


if __name__ == "__main__":
    for file in [x for x in (MODEL, TOKENIZER) if not Path(x).exists()]:
        hf_hub_download("Xenova/all-MiniLM-L6-v2", file.removeprefix("model/"), local_dir="model")
    with hs.Cluster.local(1, data_dir="embeddings-state"):
        futures = {path: embed.submit(path) for path in sorted(Path("texts").glob("*.txt"))}
        for path, future in futures.items():
            np.save(path.with_suffix(".npy"), future.result())
            print(path.name, flush=True)
