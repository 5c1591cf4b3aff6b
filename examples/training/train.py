"""Trains a small model on CPUs with PyTorch's DistributedDataParallel: `torchrun train.py`.

After a failure, the next attempt resumes from the last checkpoint, and reaches the same result.
"""

import hashlib
import os
from pathlib import Path

import torch
import torch.distributed as dist
from torch.nn.parallel import DistributedDataParallel

RATE = float(os.environ.get("RATE", "0.05"))
STEPS = 100
CHECKPOINT_INTERVAL = 20

ATTEMPT = int(os.environ["MEZZO_GANG_ATTEMPT"])
CHECKPOINTS = Path("/checkpoints") / os.environ["MEZZO_GANG_RUN_ID"]


def save_checkpoint(step, model, optimizer):
    # A rank of an earlier attempt may still run on a machine that has lost its network. With the
    # attempt in the name, that rank cannot overwrite a checkpoint of this attempt.
    path = CHECKPOINTS / f"{ATTEMPT}-{step}.pt"
    draft = path.with_suffix(".draft")

    CHECKPOINTS.mkdir(exist_ok=True)
    with draft.open("wb") as file:
        state = {"step": step, "model": model.state_dict(), "optimizer": optimizer.state_dict()}
        torch.save(state, file)
        file.flush()
        os.fsync(file.fileno())
    draft.rename(path)


def read_last_checkpoint():
    def attempt_and_step(path):
        return [int(number) for number in path.stem.split("-")]

    path = max(CHECKPOINTS.glob("*.pt"), key=attempt_and_step, default=None)
    return torch.load(path) if path else None


def resume(model, optimizer):
    """Returns the number of finished steps. Only rank 0 reads, so that all ranks agree."""
    message = [read_last_checkpoint() if dist.get_rank() == 0 else None]
    dist.broadcast_object_list(message)
    [state] = message
    if state is None:
        return 0

    model.load_state_dict(state["model"])
    optimizer.load_state_dict(state["optimizer"])
    return state["step"]


def batch(step):
    """Returns this rank's samples. They depend only on the step, so each attempt gets the same."""
    generator = torch.Generator().manual_seed(step * dist.get_world_size() + dist.get_rank())
    inputs = torch.randn(64, 8, generator=generator)
    return inputs, inputs.mean(dim=1, keepdim=True).sin()


def digest(model):
    weights = torch.nn.utils.parameters_to_vector(model.parameters()).detach()
    return hashlib.sha256(weights.numpy().tobytes()).hexdigest()[:12]


def main():
    dist.init_process_group("gloo")
    is_first = dist.get_rank() == 0

    torch.manual_seed(0)
    layers = torch.nn.Sequential(torch.nn.Linear(8, 32), torch.nn.Tanh(), torch.nn.Linear(32, 1))
    model = DistributedDataParallel(layers)
    optimizer = torch.optim.SGD(model.parameters(), lr=RATE, momentum=0.9)

    finished = resume(model, optimizer)
    if is_first:
        ranks = dist.get_world_size()
        print(f"attempt {ATTEMPT}: {ranks} ranks start after step {finished}", flush=True)

    for step in range(finished + 1, STEPS + 1):
        inputs, targets = batch(step)
        optimizer.zero_grad()
        torch.nn.functional.mse_loss(model(inputs), targets).backward()
        optimizer.step()
        if is_first and step % CHECKPOINT_INTERVAL == 0:
            save_checkpoint(step, model, optimizer)

    if is_first:
        print(f"weights {digest(model)}")
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
