"""The effects of deletes, as the planner predicts them and the writer checks them."""
