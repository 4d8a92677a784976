# Included in llama.cpp's own project. The Python package forces the "common" library on, which Orca never loads and
# which takes most of the build time; a normal variable hides that cached setting.
set(LLAMA_BUILD_COMMON OFF)
